//! Prints the logs of all servers with the simulated time and the name of the machine.

use crate::platform;
use std::fmt::{Debug, Write};
use tracing::field::Field;
use tracing::span::{Attributes, Id, Record};
use tracing::{Event, Level, Metadata, Subscriber};

/// A `tracing` subscriber for the replay of one seed. It ignores spans.
pub struct Logger;

impl Subscriber for Logger {
    fn enabled(&self, metadata: &Metadata<'_>) -> bool {
        let maximum = match metadata.target() {
            target if target.starts_with("agent") || target.starts_with("simulation") => Level::DEBUG,
            target if target.starts_with("openraft") => Level::ERROR,
            _ => return false,
        };
        metadata.is_event() && *metadata.level() <= maximum
    }

    fn event(&self, event: &Event<'_>) {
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

    fn new_span(&self, _: &Attributes<'_>) -> Id {
        Id::from_u64(1)
    }

    fn record(&self, _: &Id, _: &Record<'_>) {}

    fn record_follows_from(&self, _: &Id, _: &Id) {}

    fn enter(&self, _: &Id) {}

    fn exit(&self, _: &Id) {}
}
