//! Replays the fuzz corpus (recorded inputs, handwritten seeds and past findings) as regression
//! tests.

use super::{DECODERS, Decoder, decode, seeds};
use std::collections::BTreeSet;
use std::fs;
use std::path::{Path, PathBuf};

fn fuzz_path(parts: &[&str]) -> PathBuf {
    parts.iter().fold(Path::new(env!("CARGO_MANIFEST_DIR")).join("../../fuzz"), |path, part| path.join(part))
}

/// Returns the sorted file names in a directory.
fn names(path: &Path) -> BTreeSet<String> {
    let entries = fs::read_dir(path).unwrap_or_else(|error| panic!("{}: {error}", path.display()));
    entries.map(|entry| entry.expect("an entry").file_name().into_string().expect("a plain name")).collect()
}

fn corpus(decoder: &Decoder) -> Vec<Vec<u8>> {
    let path = fuzz_path(&["corpus", decoder.name]);
    names(&path).iter().map(|name| fs::read(path.join(name)).expect("an input")).collect()
}

#[test]
fn every_decoder_has_a_target_and_a_corpus() {
    let expected: BTreeSet<String> = DECODERS.iter().map(|decoder| decoder.name.to_owned()).collect();
    let manifest = fs::read_to_string(fuzz_path(&["Cargo.toml"])).expect("fuzz/Cargo.toml");
    // `any` runs the decoder selected by an environment variable.
    let targets: BTreeSet<String> = expected.iter().cloned().chain(["any".to_owned()]).collect();
    let binaries: BTreeSet<String> = manifest
        .lines()
        .filter_map(|line| line.strip_prefix("path = \"fuzz_targets/")?.strip_suffix(".rs\""))
        .map(str::to_owned)
        .collect();
    assert_eq!(binaries, targets, "the binaries of fuzz/Cargo.toml");
    assert_eq!(names(&fuzz_path(&["corpus"])), expected, "the directories in fuzz/corpus");
    let files: BTreeSet<String> = targets.iter().map(|name| format!("{name}.rs")).collect();
    assert_eq!(names(&fuzz_path(&["fuzz_targets"])), files);
    for name in &expected {
        let text = fs::read_to_string(fuzz_path(&["fuzz_targets", &format!("{name}.rs")])).expect("a target");
        assert!(
            text.contains(&format!("tribune_fuzzing::decode(\"{name}\", data)")),
            "{name}.rs feeds another decoder"
        );
        assert!(!names(&fuzz_path(&["corpus", name])).is_empty(), "{name} has no corpus");
    }
}

/// A deterministic pseudorandom number generator (LCG).
struct Lcg(u64);

impl Lcg {
    fn below(&mut self, end: usize) -> usize {
        self.0 = self.0.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1_442_695_040_888_963_407);
        (self.0 >> 33) as usize % end.max(1)
    }
}

#[test]
fn corpus_replays_intact_truncated_and_corrupted() {
    let mut rng = Lcg(5);
    for decoder in DECODERS {
        for input in corpus(decoder) {
            decode(decoder.name, &input);
            decode(decoder.name, &input[..rng.below(input.len())]);
            let mut corrupted = input.clone();
            if let Some(position) = input.len().checked_sub(1).map(|last| rng.below(last)) {
                corrupted[position] ^= 1 << rng.below(8);
                decode(decoder.name, &corrupted);
            }
        }
    }
}

/// Applies one random mutation to `input`.
fn mutate(input: &mut Vec<u8>, other: &[u8], rng: &mut Lcg) {
    let at = rng.below(input.len());
    let special = [0, 1, 0x7f, 0x80, 0xc1, 0xdb, 0xdf, 0xff, b'"', b'{', b'[', b'\n'];
    match rng.below(6) {
        0 if !input.is_empty() => input[at] ^= 1 << rng.below(8),
        1 if !input.is_empty() => input[at] = special[rng.below(special.len())],
        2 => input.insert(at, special[rng.below(special.len())]),
        3 if !input.is_empty() => {
            input.drain(at..(at + 1 + rng.below(8)).min(input.len()));
        }
        4 => {
            let from = rng.below(other.len());
            let piece = &other[from..(from + rng.below(64)).min(other.len())];
            input.splice(at..at, piece.iter().copied());
        }
        _ => input.truncate(at),
    }
}

/// A mutation fuzzer without coverage guidance, for machines without a nightly toolchain. Runs
/// every decoder (or only `FUZZ_DECODER`) for `FUZZ_SECONDS`. Inputs that cause a panic are saved
/// in `fuzz/artifacts/NAME/`.
#[test]
#[ignore = "long-running; see FUZZ_SECONDS"]
fn mutated_inputs_do_not_panic() {
    let seconds = std::env::var("FUZZ_SECONDS").ok().and_then(|text| text.parse().ok()).unwrap_or(10);
    let only = std::env::var("FUZZ_DECODER").unwrap_or_default();
    let mut rng = Lcg(std::process::id().into());
    for decoder in DECODERS.iter().filter(|decoder| only.is_empty() || decoder.name == only) {
        let inputs = corpus(decoder);
        let artifacts = fuzz_path(&["artifacts", decoder.name]);
        fs::create_dir_all(&artifacts).expect("a directory");
        let (start, mut count) = (std::time::Instant::now(), 0_u64);
        while start.elapsed().as_secs() < seconds {
            let mut input = inputs[rng.below(inputs.len())].clone();
            let other = &inputs[rng.below(inputs.len())];
            (0..=rng.below(6)).for_each(|_| mutate(&mut input, other, &mut rng));
            if std::panic::catch_unwind(|| decode(decoder.name, &input)).is_err() {
                fs::write(artifacts.join(format!("panic-{count}")), &input).expect("written");
            }
            count += 1;
        }
        println!("{}: {count} inputs in {seconds} s", decoder.name);
    }
    let artifact_dirs = DECODERS.iter().map(|decoder| fuzz_path(&["artifacts", decoder.name]));
    let with_panics =
        artifact_dirs.filter(|path| path.exists() && names(path).iter().any(|name| name.starts_with("panic-")));
    assert_eq!(with_panics.collect::<Vec<_>>(), Vec::<PathBuf>::new(), "panics");
}

/// Writes the seeds to `fuzz/corpus`, next to the existing inputs. Run it after adding a decoder or
/// recordings: `cargo test -p tribune-fuzzing write_seeds -- --ignored`.
#[test]
#[ignore = "writes to fuzz/corpus"]
fn write_seeds() {
    for decoder in DECODERS {
        let path = fuzz_path(&["corpus", decoder.name]);
        fs::create_dir_all(&path).expect("a directory");
        for (number, seed) in seeds::for_decoder(decoder.name).iter().enumerate() {
            fs::write(path.join(format!("seed-{number:03}")), seed).expect("written");
        }
    }
}
