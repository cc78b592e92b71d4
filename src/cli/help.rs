//! Renders help: the usage text from the command table, followed by clap's list of flags and
//! subcommands with single-dash flags (`spec/cli.md` 3).

use crate::{Command, commands};

/// Renders a command's help, ending with one newline.
pub fn command(program: &str, command: &Command, colour: bool) -> String {
    format!("{}\n\n{}\n", command.usage.replace("{program}", program).trim(), lists(program, command.path, colour))
}

/// Renders the top-level help, which lists the commands.
pub fn top_level(program: &str, colour: bool) -> String {
    format!("Usage: {program} [--version] [--help] <command> [<args>]\n\n{}\n", lists(program, &[], colour))
}

/// Renders a command's flags and subcommands.
fn lists(program: &str, path: &[&str], colour: bool) -> String {
    let command = commands::tree(program, path).help_template("{all-args}").max_term_width(100);
    let has_flags = !command.has_subcommands();
    let command = command.next_line_help(has_flags);
    let text = command.clone().render_help();
    let text = if colour { text.ansi().to_string() } else { text.to_string() };
    // clap indents for short flags and writes two dashes; undo both.
    let dashes = command.get_styles().get_literal().render().to_string();
    text.replace("    --", "-").replace(&format!("    {dashes}--"), &format!("{dashes}-")).trim_end().to_owned()
}
