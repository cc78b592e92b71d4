//! `acl templated-policy read`.

use super::super::{Output, show};
use super::check_format;
use crate::connect::connect;
use crate::flags::Api;
use crate::names::NameSource;
use crate::{Command, Context, Exit, OrExit, Run};
use std::fmt::Write;
use tribune_client::acl::Template;

/// The `acl templated-policy read` command.
pub static COMMAND: Command = Command::new::<Flags>(
    &["acl", "templated-policy", "read"],
    "Read an ACL templated policy",
    "Usage: {program} acl templated-policy read [options] -name NAME

  Prints a templated policy's description and variables.

      $ {program} acl templated-policy read -name builtin/service",
);

/// Command-line flags and arguments.
#[derive(clap::Args)]
pub struct Flags {
    #[command(flatten)]
    output: Output,
    /// Name of the templated policy.
    #[arg(long, add = NameSource::Templates.completer())]
    name: String,
    #[command(flatten)]
    api: Api,
}

impl Run for Flags {
    fn run(&self, cx: &Context) -> Result<(), Exit> {
        let name = self.name.as_str();
        if name.is_empty() {
            return Err(Exit::error("Must specify the -name parameter"));
        }
        let client = connect(cx, &self.api)?;
        let found =
            cx.block_on(client.acl_template(name)).or_exit(&format!("Error reading templated policy {name:?}"))?;
        let template = found.ok_or_else(|| Exit::error(format!("Templated policy not found with name {name:?}")))?;
        check_format(&self.output)?;
        show(cx, &self.output, &template, pretty)
    }
}

/// Templates that take a variable: template name, variable description and example value.
const NAMES: [(&str, &str, &str); 3] = [
    ("builtin/service", "The name of the service.", "api"),
    ("builtin/node", "The node name", "node-1"),
    ("builtin/api-gateway", "The api gateway service name", "api-gateway"),
];

fn pretty(template: &Template, meta: bool) -> String {
    let name = &template.template_name;
    let mut text = format!("Name:            {name}\nDescription:     {}\n", template.description);
    let mut line = |line: String| writeln!(text, "{line}").expect("writing to a String cannot fail");
    let variable_info = NAMES.iter().find(|(template, ..)| template == name);
    match variable_info {
        Some((_, meaning, _)) => {
            line("Input variables:".into());
            line(format!("\tName: String - Required - {meaning}"));
        }
        None => line("Input variables: None".into()),
    }
    let variable = variable_info.map_or(String::new(), |(.., example)| format!(" -var name:{example}"));
    line("Example usage:".into());
    line(format!("\tconsul acl token create -templated-policy {name}{variable}"));
    if meta {
        if !template.schema.is_empty() {
            line(format!("Schema:\n{}\n", template.schema));
        }
        line(format!("Raw Template:\n{}", template.template));
    }
    text
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_template_shows_its_variables_and_an_example() {
        let mut template =
            Template { template_name: "builtin/node".into(), description: "d".into(), ..Template::default() };
        assert_eq!(
            pretty(&template, false),
            "Name:            builtin/node\nDescription:     d\nInput variables:\n\tName: String - Required - The node name\n\
             Example usage:\n\tconsul acl token create -templated-policy builtin/node -var name:node-1\n"
        );
        template.template_name = "builtin/dns".into();
        template.template = "acl = \"read\"".into();
        assert_eq!(
            pretty(&template, true),
            "Name:            builtin/dns\nDescription:     d\nInput variables: None\nExample usage:\n\
             \tconsul acl token create -templated-policy builtin/dns\nRaw Template:\nacl = \"read\"\n"
        );
    }
}
