//! Prints the logs of all servers with the simulated time and the name of the machine.

use crate::platform;
use std::fmt::{Debug, Write};
use tracing::field::Field;
use tracing::{Event, Level, Metadata, Subscriber};
use tracing_subscriber::layer::{Context, Layer, SubscriberExt};
use tracing_subscriber::registry::Registry;

/// Returns a `tracing` subscriber for the replay of one seed. It ignores spans.
pub fn subscriber() -> impl Subscriber {
    Registry::default().with(Logger)
}

struct Logger;

impl Layer<Registry> for Logger {
    fn enabled(&self, metadata: &Metadata<'_>, _: Context<'_, Registry>) -> bool {
        let maximum = match metadata.target() {
            target if target.starts_with("agent") || target.starts_with("simulation") => Level::DEBUG,
            target if target.starts_with("openraft") => Level::ERROR,
            _ => return false,
        };
        metadata.is_event() && *metadata.level() <= maximum
    }

    fn on_event(&self, event: &Event<'_>, _: Context<'_, Registry>) {
        let mut line = String::new();
        event.record(&mut |field: &Field, value: &dyn Debug| {
            let _ = match field.name() {
                "message" => write!(line, " {value:?}"),
                name => write!(line, " {name}={value:?}"),
            };
        });
        let metadata = event.metadata();
        match platform::current_machine() {
            Some(machine) => {
                let seconds = platform::elapsed().as_secs_f64();
                println!("{seconds:8.3} s{machine} [{}] {}:{line}", metadata.level(), metadata.target());
            }
            None => println!("========{line}"),
        }
    }
}
