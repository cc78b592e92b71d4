//! `-autocomplete-install` and `-autocomplete-uninstall`: edits the rc file of each of the user's
//! shells (`spec/cli.md` 1).

use crate::atomic_file;
use std::fs;
use std::io::ErrorKind;
use std::path::{Path, PathBuf};
use tribune_client::os_text;

/// A shell's rc file and the completion setup to put in it.
struct Target {
    file: PathBuf,
    /// The lines to add, or the whole content.
    text: String,
    /// The shell's configuration directory, if the file contains only our completion (fish).
    dir: Option<PathBuf>,
}

/// Returns a target for each shell that is configured under `home`.
fn targets(home: &Path, program: &str, binary: &str) -> Vec<Target> {
    let mut targets = Vec::new();
    if let Some(file) = [".bashrc", ".bash_profile"].iter().map(|name| home.join(name)).find(|file| file.exists()) {
        targets.push(Target { file, text: format!("complete -C {binary} {program}\n"), dir: None });
    }
    let zshrc = home.join(".zshrc");
    if zshrc.exists() {
        let text = format!("autoload -U +X bashcompinit && bashcompinit\ncomplete -o nospace -C {binary} {program}\n");
        targets.push(Target { file: zshrc, text, dir: None });
    }
    let fish = home.join(".config/fish");
    if fish.is_dir() {
        let text = format!(
            "function __complete_{program}\n    set -lx COMP_LINE (commandline -cp)\n    test -z (commandline -ct)\n    \
             and set COMP_LINE \"$COMP_LINE \"\n    {binary}\nend\ncomplete -f -c {program} -a \"(__complete_{program})\"\n\n"
        );
        let file = fish.join("completions").join(format!("{program}.fish"));
        targets.push(Target { file, text, dir: Some(fish) });
    }
    targets
}

impl Target {
    /// Reads the file as bytes, since it may have any encoding.
    fn content(&self) -> Result<Vec<u8>, String> {
        match fs::read(&self.file) {
            Err(error) if error.kind() != ErrorKind::NotFound => Err(self.failure("open", &error)),
            content => Ok(content.unwrap_or_default()),
        }
    }

    /// Returns the line whose presence means that completion is installed.
    fn marker_line(&self) -> &[u8] {
        self.text.trim_end().lines().last().unwrap_or_default().as_bytes()
    }

    fn install(&self) -> Result<(), String> {
        let old = self.content()?;
        if lines(&old).any(|line| line == self.marker_line()) {
            let at = if self.dir.is_some() { "at" } else { "in" };
            return Err(format!("already installed {at} {}", self.file.display()));
        }
        let old = if self.dir.is_some() { Vec::new() } else { old };
        let mut new = old.clone();
        new.push(b'\n');
        // A line that another program's completion put there is not repeated.
        for line in self.text.lines().filter(|line| line.is_empty() || !lines(&old).any(|old| old == line.as_bytes())) {
            new.extend_from_slice(line.as_bytes());
            new.push(b'\n');
        }
        self.write(&new)
    }

    fn uninstall(&self) -> Result<(), String> {
        let old = self.content()?;
        if !lines(&old).any(|line| line == self.marker_line()) {
            let location = self.dir.as_ref().unwrap_or(&self.file);
            return Err(format!("does not installed in {}", location.display()));
        }
        if self.dir.is_some() {
            return fs::remove_file(&self.file).map_err(|error| self.failure("remove", &error));
        }
        let rest: Vec<u8> =
            lines(&old).filter(|line| *line != self.marker_line()).flat_map(|line| [line, b"\n"].concat()).collect();
        self.write(&rest)
    }

    fn write(&self, text: &[u8]) -> Result<(), String> {
        let directory = self.file.parent().map_or(Ok(()), fs::create_dir_all);
        directory
            .and_then(|()| atomic_file::write(&self.file, text, true))
            .map_err(|error| self.failure("open", &error))
    }

    fn failure(&self, action: &str, error: &std::io::Error) -> String {
        format!("{action} {}: {}", self.file.display(), os_text(error))
    }
}

/// Splits bytes into lines, without line terminators.
fn lines(text: &[u8]) -> impl Iterator<Item = &[u8]> {
    text.strip_suffix(b"\n").unwrap_or(text).split(|byte| *byte == b'\n')
}

/// Installs or removes completion for all shells configured under `home`. Messages and files match
/// Consul's.
///
/// # Errors
/// Returns an error if no shell is found, or `N error(s) occurred:` followed by one line per
/// failure.
pub fn change(install: bool, home: &Path, program: &str, binary: &str) -> Result<(), String> {
    let targets = targets(home, program, binary);
    if targets.is_empty() {
        return Err(format!("Did not find any shells to {}", if install { "install" } else { "uninstall" }));
    }
    let results = targets.iter().map(|target| if install { target.install() } else { target.uninstall() });
    let errors: Vec<String> = results.filter_map(Result::err).collect();
    let count = match errors.len() {
        0 => return Ok(()),
        1 => "1 error".to_string(),
        more => format!("{more} errors"),
    };
    let list: String = errors.iter().map(|error| format!("\t* {error}\n")).collect();
    Err(format!("{count} occurred:\n{list}\n"))
}

/// Returns the current user's home directory from the user database.
pub fn home() -> PathBuf {
    let user = nix::unistd::User::from_uid(nix::unistd::getuid()).ok().flatten();
    user.map_or_else(|| PathBuf::from("/"), |user| user.dir)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_line_is_added_once_and_removed_again() {
        let home = tempfile::tempdir().expect("temporary directory");
        let rc = home.path().join(".bashrc");
        fs::write(&rc, "alias x=y").expect("write");
        let run = |install| change(install, home.path(), "tribune", "/usr/bin/tribune");
        assert_eq!(run(true), Ok(()));
        assert_eq!(fs::read_to_string(&rc).expect("read"), "alias x=y\ncomplete -C /usr/bin/tribune tribune\n");
        assert_eq!(run(true), Err(format!("1 error occurred:\n\t* already installed in {}\n\n", rc.display())));
        assert_eq!(run(false), Ok(()));
        assert_eq!(fs::read_to_string(&rc).expect("read"), "alias x=y\n");
        assert_eq!(run(false), Err(format!("1 error occurred:\n\t* does not installed in {}\n\n", rc.display())));
    }

    #[test]
    fn symlinked_non_utf8_rc_file_is_preserved() {
        let home = tempfile::tempdir().expect("temporary directory");
        let (rc, dotfile) = (home.path().join(".bashrc"), home.path().join("dotfile"));
        let old = b"alias caf\xe9=x\n";
        fs::write(&dotfile, old).expect("write");
        std::os::unix::fs::symlink("dotfile", &rc).expect("link");
        assert_eq!(change(true, home.path(), "tribune", "/usr/bin/tribune"), Ok(()));
        assert!(fs::read(&dotfile).expect("read").starts_with(old));
        assert_eq!(change(false, home.path(), "tribune", "/usr/bin/tribune"), Ok(()));
        assert!(fs::read(&dotfile).expect("read").starts_with(old));
        assert!(fs::symlink_metadata(&rc).expect("exists").is_symlink());
    }

    #[test]
    fn home_without_shells_is_an_error() {
        let home = tempfile::tempdir().expect("temporary directory");
        for (install, text) in
            [(true, "Did not find any shells to install"), (false, "Did not find any shells to uninstall")]
        {
            assert_eq!(change(install, home.path(), "tribune", "/usr/bin/tribune"), Err(text.to_owned()));
        }
    }

    #[test]
    fn fish_gets_a_file_of_its_own() {
        let home = tempfile::tempdir().expect("temporary directory");
        fs::create_dir_all(home.path().join(".config/fish")).expect("directory");
        let file = home.path().join(".config/fish/completions/consul.fish");
        assert_eq!(change(true, home.path(), "consul", "/usr/bin/consul"), Ok(()));
        assert!(fs::read_to_string(&file).expect("read").contains("complete -f -c consul"));
        assert_eq!(change(false, home.path(), "consul", "/usr/bin/consul"), Ok(()));
        assert!(!file.exists());
    }
}
