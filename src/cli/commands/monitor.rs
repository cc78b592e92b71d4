//! `monitor`: streams the agent's log (`spec/cli.md` 20).

use crate::connect::connect;
use crate::flags::Api;
use crate::names::one_of;
use crate::{Command, Context, Exit, Run};
use tribune_client::{Client, Error, Method, Params};

/// The `monitor` command.
pub static COMMAND: Command = Command::new::<Flags>(
    &["monitor"],
    "Stream logs from an agent",
    "Usage: {program} monitor [options]

  Streams the agent's log at the requested level, regardless of the agent's
  own log level, until interrupted.",
);

/// Command-line flags and arguments.
#[derive(clap::Args)]
pub struct Flags {
    /// Print the lines as JSON.
    #[arg(long)]
    log_json: bool,
    /// Minimum log level.
    #[arg(long, default_value = "INFO", add = one_of(&["debug", "err", "info", "trace", "warn"]))]
    log_level: String,
    #[command(flatten)]
    api: Api<(), ()>,
}

/// How the stream ended.
enum End {
    Signal,
    Remote,
}

impl Run for Flags {
    fn run(&self, cx: &Context) -> Result<(), Exit> {
        let client = connect(cx, &self.api)?;
        let json = self.log_json;
        let params = Params::new().with("loglevel", self.log_level.as_str()).with_if(json, "logjson", true);
        let end = cx.block_on(async {
            tokio::select! {
                ended = stream(cx, &client, params) => ended.map(|()| End::Remote),
                () = crate::interrupted() => Ok(End::Signal),
            }
        });
        match end {
            Ok(End::Signal) => Ok(()),
            Ok(End::Remote) => {
                cx.output(
                    "\nRemote side ended the monitor! This usually means that the\nremote side has exited or crashed.",
                );
                Err(Exit::code(1))
            }
            Err(error) => {
                let what = if json { "JSON monitor" } else { "monitor" };
                Err(Exit::error(format!("Error starting {what}: {error}")))
            }
        }
    }
}

async fn stream(cx: &Context, client: &Client, params: Params) -> Result<(), Error> {
    let mut response = client.open(Method::GET, "/v1/agent/monitor", params, None).await?;
    if response.status() != 200 {
        let code = response.status().as_u16();
        let body = response.text().await.unwrap_or_default().trim().to_string();
        return Err(Error::Status { code, body });
    }
    while let Ok(Some(chunk)) = response.chunk().await {
        cx.write(&chunk);
    }
    Ok(())
}
