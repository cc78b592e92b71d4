//! Joining a pool: resolves join addresses and runs a push/pull with each result (`spec/gossip.md`
//! 3.11).

use super::address::{JoinAddress, display};
use super::stream::Streams;
use crate::AddressError;
use crate::serf::Layer;
use crate::swim::{Dial, Exchange};

/// Joins every IP address that `target` resolves to. Returns the number of successes and the
/// errors.
pub(super) async fn join_one(streams: &Streams, target: &str, default_port: u16) -> (usize, Vec<String>) {
    let unresolved = |error: AddressError| {
        let message = format!("Failed to resolve {target}: {error}");
        streams.log.warn(Layer::Memberlist, format_args!("{message}"));
        (0, vec![message])
    };
    let address = match JoinAddress::parse(target, default_port) {
        Ok(address) => address,
        Err(error) => return unresolved(error),
    };
    let resolved = match address.resolve().await {
        Ok(resolved) => resolved,
        Err(error) => return unresolved(error),
    };
    let (mut joined, mut errors) = (0, Vec::new());
    for to in resolved {
        let name = address.name.clone();
        let planned = streams
            .driver_handle
            .run(move |driver| (driver.join_dial(to, name.as_deref()), driver.serf.knows_cluster()));
        let (dial, needs_preflight) = match planned.await {
            Ok(planned) => planned,
            Err(error) => return (joined, vec![error.message]),
        };
        let join = async {
            // A Consul agent merges whatever a join sends, so its members are checked first.
            if needs_preflight {
                streams.dial(Dial { exchange: Exchange::Preflight, ..dial.clone() }).await?;
            }
            streams.dial(dial).await
        };
        match join.await {
            Ok(()) => joined += 1,
            Err(error) => {
                let message = format!("Failed to join {to}: {error}");
                let peer = display(address.name.as_deref(), to);
                streams.log.debug(Layer::Memberlist, format_args!("Failed to join {peer}: {error}"));
                errors.push(message);
            }
        }
    }
    (joined, errors)
}

/// Formats several errors as one message, in Consul's multierror format.
pub(super) fn format_errors(errors: &[String]) -> String {
    let count = if errors.len() == 1 { "1 error".to_owned() } else { format!("{} errors", errors.len()) };
    let lines: String = errors.iter().map(|error| format!("\t* {error}\n")).collect();
    format!("{count} occurred:\n{lines}\n")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn errors_are_listed_with_their_count() {
        let errors = |texts: &[&str]| format_errors(&texts.iter().map(|text| (*text).to_owned()).collect::<Vec<_>>());
        assert_eq!(errors(&["a"]), "1 error occurred:\n\t* a\n\n");
        assert_eq!(errors(&["a", "b"]), "2 errors occurred:\n\t* a\n\t* b\n\n");
    }
}
