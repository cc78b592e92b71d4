//! `generate`: a hidden command that writes completion scripts and man pages for packaging.

use crate::{Command, Context, Exit, OrExit, Run, complete, man};
use std::path::Path;
use tribune_client::os_text;

/// The `generate` command.
pub static COMMAND: Command = Command::new::<Flags>(
    &["generate"],
    "Writes completion scripts and manual pages",
    "Usage: {program} generate completions|man DIR

  Writes completion scripts for bash, zsh and fish, or the man pages of all
  commands, to a directory. Intended for packagers. The files are named after
  the name that the program was invoked with.

      $ {program} generate completions completions
      $ {program} generate man man/man1",
);

/// Command-line flags and arguments.
#[derive(clap::Args)]
pub struct Flags {
    args: Vec<String>,
}

/// The completion scripts, which delegate to `generate candidates`.
const SCRIPTS: [(&str, &str); 3] = [
    ("tribune.bash", include_str!("../../../completions/tribune.bash")),
    ("_tribune", include_str!("../../../completions/_tribune")),
    ("tribune.fish", include_str!("../../../completions/tribune.fish")),
];

impl Run for Flags {
    fn run(&self, cx: &Context) -> Result<(), Exit> {
        let named = |text: &str| text.replace("tribune", &cx.program);
        let (files, dir) = match &*self.args {
            [what, args @ ..] if what == "candidates" => {
                candidates(cx, args);
                return Ok(());
            }
            [what, dir] if what == "completions" => {
                (SCRIPTS.map(|(name, text)| (named(name), named(text))).to_vec(), Path::new(dir))
            }
            [what, dir] if what == "man" => {
                (man::pages(&cx.program, man::date()).or_exit("Error writing pages")?, Path::new(dir))
            }
            _ => return Err(Exit::usage("Expected 'completions' or 'man', and a directory")),
        };
        let failed =
            |path: &Path, error: std::io::Error| Exit::error(format!("{}: {}", path.display(), os_text(&error)));
        std::fs::create_dir_all(dir).map_err(|error| failed(dir, error))?;
        for (name, text) in files {
            let path = dir.join(name);
            std::fs::write(&path, text).map_err(|error| failed(&path, error))?;
            cx.output(path.display().to_string());
        }
        Ok(())
    }
}

/// Prints completion candidates for the last argument, one per line, each with its description
/// after a tab. The arguments exclude the program name.
fn candidates(cx: &Context, args: &[String]) {
    let args = args.strip_prefix(&["--".to_owned()][..]).unwrap_or(args);
    for (candidate, description) in complete::candidates(args) {
        cx.output(if description.is_empty() { candidate } else { format!("{candidate}\t{description}") });
    }
}
