//! Data arguments: `@file`, `-` for stdin, or a literal value (`spec/cli.md` 6).

use std::ffi::OsStr;
use std::io::Read;
use std::os::unix::ffi::OsStrExt;
use tribune_client::os_text;

/// Loads a data argument byte for byte: `@file`, `-` for stdin, or a literal value.
///
/// # Errors
/// Returns an error if the file or stdin cannot be read.
pub fn load(argument: &OsStr) -> Result<Vec<u8>, String> {
    match argument.as_bytes() {
        b"-" => read_stdin(),
        [b'@', path @ ..] => read_file(OsStr::from_bytes(path)),
        text => Ok(text.to_vec()),
    }
}

/// Loads a file argument: the path of a file, or `-` for stdin.
///
/// # Errors
/// Returns an error if the argument is empty, or if the file or stdin cannot be read.
pub fn load_file(argument: &str) -> Result<Vec<u8>, String> {
    match argument {
        "" => Err("must specify a file path or '-' for stdin".to_owned()),
        "-" => read_stdin(),
        path => read_file(OsStr::new(path)),
    }
}

fn read_stdin() -> Result<Vec<u8>, String> {
    let mut data = Vec::new();
    std::io::stdin().read_to_end(&mut data).map_err(|error| format!("Failed to read stdin: {}", os_text(&error)))?;
    Ok(data)
}

fn read_file(path: &OsStr) -> Result<Vec<u8>, String> {
    std::fs::read(path).map_err(|error| format!("Failed to read file: open {}: {}", path.display(), os_text(&error)))
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::ffi::OsString;

    #[test]
    fn literal_is_used_as_is_and_at_sign_reads_a_file() {
        assert_eq!(load(OsStr::new("-foo")), Ok(b"-foo".to_vec()));
        assert_eq!(load(OsStr::new("")), Ok(Vec::new()));
        let file = tempfile::NamedTempFile::new().expect("temporary file");
        std::fs::write(file.path(), b"\xff\n").expect("write");
        let mut argument = OsString::from("@");
        argument.push(file.path());
        assert_eq!(load(&argument), Ok(b"\xff\n".to_vec()));
        assert_eq!(
            load(OsStr::new("@/nonexistent/f")),
            Err("Failed to read file: open /nonexistent/f: no such file or directory".into())
        );
    }
}
