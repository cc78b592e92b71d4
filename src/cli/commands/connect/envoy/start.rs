//! Locates, checks and executes the Envoy binary.

use nix::fcntl::{FcntlArg, OFlag, fcntl};
use nix::sys::stat::Mode;
use nix::unistd::mkfifo;
use serde_json::Value;
use std::fs::{File, OpenOptions};
use std::io::{self, Read, Write};
use std::net::{SocketAddr, TcpListener};
use std::os::unix::fs::OpenOptionsExt;
use std::os::unix::process::CommandExt;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};
use std::time::{Duration, Instant};

/// Envoy's hot restart options. Hot restart is disabled unless one of them is given.
const HOT_RESTART: [&str; 3] = ["--restart-epoch", "--hot-restart-version", "--parent-shutdown-time-s"];

/// Drain time for connections of a replaced listener, in seconds. Certificate and route changes do
/// not replace listeners, but L4 intention changes do, and Envoy's default of 600 seconds would
/// keep denied clients connected for too long.
const DRAIN: (&str, &str) = ("--drain-time-s", "5");

/// Returns the path of the Envoy binary: `named`, or `envoy` in PATH.
///
/// # Errors
/// Returns an error if the binary does not exist.
pub fn find(named: Option<&str>) -> Result<PathBuf, String> {
    let failed = |why: &str| format!("Couldn't find envoy binary: {why}");
    if let Some(named) = named {
        let path = PathBuf::from(named);
        return if path.is_file() { Ok(path) } else { Err(failed(&format!("{named} is not a file"))) };
    }
    let path = std::env::var_os("PATH").unwrap_or_default();
    let mut candidates = std::env::split_paths(&path).map(|dir| dir.join("envoy"));
    candidates.find(|path| path.is_file()).ok_or_else(|| {
        failed("envoy is not in PATH. Install it, set -envoy-binary, or use the built-in proxy: connect proxy")
    })
}

/// Returns the admin address if it is already in use. Envoy would exit with the cause buried in a
/// long log.
pub fn admin_addr_in_use(bootstrap: &Value) -> Option<SocketAddr> {
    let socket = &bootstrap["admin"]["address"]["socket_address"];
    let port = u16::try_from(socket["port_value"].as_u64()?).ok().filter(|port| *port > 0)?;
    let addr = SocketAddr::new(socket["address"].as_str()?.parse().ok()?, port);
    TcpListener::bind(addr).is_err_and(|error| error.kind() == io::ErrorKind::AddrInUse).then_some(addr)
}

fn major_minor(version: &str) -> Option<(u32, u32)> {
    let mut parts = version.split('.').map(|part| part.parse().ok());
    Some((parts.next()??, parts.next()??))
}

/// Rejects an Envoy older than every supported version. Newer versions are left to the agent, which
/// logs them.
///
/// # Errors
/// Returns an error if Envoy is too old or its version cannot be determined.
pub fn check_version(program: &Path, supported: &[String]) -> Result<(), String> {
    let failed = |why: &dyn std::fmt::Display| format!("Couldn't get envoy version for compatibility check: {why}");
    let output = Command::new(program).arg("--version").output().map_err(|error| failed(&error))?;
    let text = String::from_utf8_lossy(&output.stdout);
    // `envoy  version: 1d2b…/1.40.2/Clean/RELEASE/BoringSSL`
    let version = text.split('/').nth(1).ok_or_else(|| failed(&"no version in the output of --version"))?;
    let oldest = supported.iter().filter_map(|version| major_minor(version)).min();
    match (major_minor(version), oldest) {
        (Some(installed), Some(oldest)) if installed < oldest => Err(format!(
            "Envoy version {version} is not supported. If there is a reason you need to use this version of envoy use the \
             ignore-envoy-compatibility flag. The oldest supported version is {}.{}",
            oldest.0, oldest.1
        )),
        _ => Ok(()),
    }
}

/// Replaces this process with Envoy. The bootstrap can contain a token, so it is never written to
/// disk: a child process passes it through a named pipe, the only kind of pipe that Envoy reads.
///
/// Returns only on failure, with the error message.
pub fn exec_envoy(program: &Path, bootstrap: &Value, args: &[String]) -> String {
    let pipe = std::env::temp_dir().join(format!("envoy-{:016x}-bootstrap.json", rand::random::<u64>()));
    let mut child = match spawn_pipe_writer(&pipe, bootstrap) {
        Ok(child) => child,
        Err(error) => return format!("Failed to write the configuration of envoy: {}: {error}", pipe.display()),
    };
    let has = |option: &str| args.iter().any(|word| word == option || word.starts_with(&format!("{option}=")));
    let mut command = Command::new(program);
    command.arg("--config-path").arg(&pipe);
    if !HOT_RESTART.iter().any(|option| has(option)) {
        command.arg("--disable-hot-restart");
    }
    if !has(DRAIN.0) {
        command.args([DRAIN.0, DRAIN.1]);
    }
    let error = command.args(args).exec();
    let _ = (child.kill(), child.wait(), std::fs::remove_file(&pipe));
    format!("Failed to run {}: {error}", program.display())
}

fn spawn_pipe_writer(pipe: &Path, bootstrap: &Value) -> io::Result<Child> {
    mkfifo(pipe, Mode::S_IRUSR | Mode::S_IWUSR)?;
    let current_exe = std::env::current_exe()?;
    let mut child = Command::new(current_exe)
        .args(["connect", "envoy", PIPE_WRITER_ARG])
        .arg(pipe)
        .stdin(Stdio::piped())
        .spawn()?;
    if let Some(mut input) = child.stdin.take() {
        input.write_all(bootstrap.to_string().as_bytes())?;
    }
    Ok(child)
}

/// The argument that runs this command as the pipe writer.
pub const PIPE_WRITER_ARG: &str = "pipe-bootstrap";

/// How long to wait for Envoy to open the pipe.
const PIPE_OPEN_TIMEOUT: Duration = Duration::from_secs(10);

/// Writes standard input into a named pipe and removes the pipe.
///
/// # Errors
/// Returns an error if no reader opens the pipe in time, or on I/O failure.
pub fn write(pipe: &Path) -> io::Result<()> {
    let mut text = Vec::new();
    io::stdin().read_to_end(&mut text)?;
    let started_at = Instant::now();
    let written = loop {
        // A non-blocking open fails with ENXIO until the pipe has a reader.
        match OpenOptions::new().write(true).custom_flags(nix::libc::O_NONBLOCK).open(pipe) {
            Ok(file) => break set_blocking(&file).and_then(|()| (&file).write_all(&text)),
            Err(error)
                if error.raw_os_error() != Some(nix::libc::ENXIO) || started_at.elapsed() > PIPE_OPEN_TIMEOUT =>
            {
                break Err(error);
            }
            Err(_) => std::thread::sleep(Duration::from_millis(10)),
        }
    };
    std::fs::remove_file(pipe)?;
    written
}

/// Switches the file to blocking mode.
fn set_blocking(file: &File) -> io::Result<()> {
    fcntl(file, FcntlArg::F_SETFL(OFlag::empty()))?;
    Ok(())
}
