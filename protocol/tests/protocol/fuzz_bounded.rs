//! Runs the fuzz targets on stable Rust with a bounded number of inputs: every seed, and
//! deterministic mutations of the seeds.
//!
//! The seeds are generated from the golden vectors. `cargo xtask fuzz` sets `FUZZ_CORPUS` to a directory, in
//! which these tests then write each target's seeds.

use std::collections::BTreeMap;
use std::path::PathBuf;
use std::{env, fs};

use rand::rngs::StdRng;
use rand::{RngExt as _, SeedableRng as _};

use crate::common::{
    Frames, FromClient, FromServer, Handshake, LaterExtension, LaterVector, MalformedVector, Streams, load,
};
use crate::fuzz;

const MUTATIONS: usize = 50_000;

/// Inputs by name.
type Seeds = BTreeMap<String, Vec<u8>>;

#[test]
fn decode_client() {
    let frames: Frames<FromClient> = load("client_frames.json");
    let streams: Streams<FromClient> = load("client_streams.json");
    let mut seeds = decoder_seeds(&frames, &streams);
    seeds.extend(extension_seeds(|file| (file.client_to_server, file.malformed_to_server)));
    run("decode_client", seeds, fuzz::decode_client);
}

#[test]
fn decode_server() {
    let frames: Frames<FromServer> = load("server_frames.json");
    let streams: Streams<FromServer> = load("server_streams.json");
    let mut seeds = decoder_seeds(&frames, &streams);
    seeds.extend(extension_seeds(|file| (file.server_to_client, file.malformed_to_client)));
    run("decode_server", seeds, fuzz::decode_server);
}

/// Returns a seed for every stream and for the plain frame of every op.
fn decoder_seeds<F>(frames: &Frames<F>, streams: &Streams<F>) -> Seeds {
    let frames = frames.frames.iter().filter(|vector| vector.name.ends_with("_plain"));
    let frames = frames.map(|vector| (&vector.name, vector.extension, &vector.bytes.0));
    let streams = streams.streams.iter().map(|vector| (&vector.name, vector.extension, &vector.bytes.0));
    let seed = |(name, extension, bytes): (&String, bool, &Vec<u8>)| {
        (name.clone(), [&[u8::from(extension)][..], bytes].concat())
    };
    frames.chain(streams).map(seed).collect()
}

/// Returns a seed for the plain frame of every op and for every malformed frame of the extensions above 1.
fn extension_seeds<F>(
    direction: impl Fn(LaterExtension) -> (Vec<LaterVector<F>>, Vec<MalformedVector>),
) -> Seeds {
    const EVERY_EXTENSION: u8 = 2;
    let mut seeds = Seeds::new();
    for number in 2..=8 {
        let (valid, malformed) = direction(load(&format!("extension_{number}.json")));
        let plain = valid.into_iter().filter(|vector| vector.name.ends_with("_plain"));
        let malformed = malformed.into_iter().map(|vector| (vector.name, vector.bytes));
        for (name, bytes) in plain.map(|vector| (vector.name, vector.bytes)).chain(malformed) {
            seeds.insert(format!("extension_{number}_{name}"), [vec![EVERY_EXTENSION], bytes.0].concat());
        }
    }
    seeds
}

#[test]
fn handshake() {
    let file: Handshake = load("handshake.json");
    let greetings = file.greetings.iter().map(|v| (format!("greeting_{}", v.name), v.line.0.clone()));
    let responses = file.responses.iter().map(|v| (format!("response_{}", v.name), v.line.0.clone()));
    run("handshake", greetings.chain(responses).collect(), fuzz::handshake);
}

fn run(target: &str, seeds: Seeds, body: fn(&[u8])) {
    if let Some(corpus) = env::var_os("FUZZ_CORPUS") {
        let directory = PathBuf::from(corpus).join(target);
        fs::create_dir_all(&directory).unwrap();
        seeds.iter().for_each(|(name, seed)| fs::write(directory.join(name), seed).unwrap());
    }
    for (name, seed) in &seeds {
        run_one(body, seed, name);
    }
    let seeds: Vec<Vec<u8>> = seeds.into_values().collect();
    let mut random = StdRng::seed_from_u64(0x7469_636b_6574);
    for round in 0..MUTATIONS {
        let input = mutate(&seeds, &mut random);
        run_one(body, &input, &format!("mutation {round}"));
    }
}

/// Runs the body and prints the input if it panics.
fn run_one(body: fn(&[u8]), input: &[u8], name: &str) {
    struct PrintOnPanic<'a>(&'a [u8], &'a str);
    impl Drop for PrintOnPanic<'_> {
        fn drop(&mut self) {
            if std::thread::panicking() {
                eprintln!("input of {}: {}", self.1, self.0.escape_ascii());
            }
        }
    }
    let _guard = PrintOnPanic(input, name);
    body(input);
}

/// Takes one seed or a splice of two, and changes, removes, inserts or duplicates a few bytes.
fn mutate(seeds: &[Vec<u8>], random: &mut StdRng) -> Vec<u8> {
    let mut input = seeds[random.random_range(0..seeds.len())].clone();
    if random.random_ratio(1, 3) {
        let other = &seeds[random.random_range(0..seeds.len())];
        input.truncate(random.random_range(0..=input.len()));
        input.extend_from_slice(&other[random.random_range(0..=other.len())..]);
    }
    for _ in 0..random.random_range(0..6) {
        let at = random.random_range(0..=input.len());
        let interesting = [b'\n', b'\r', b' ', b';', b'=', b'A', b'R', b'k', 0, 0x7f, 0x80, 0xff];
        let byte = interesting[random.random_range(0..interesting.len())];
        match random.random_range(0..5) {
            0 => input.insert(at, byte),
            1 if at < input.len() => input[at] = byte,
            2 if at < input.len() => input[at] ^= 1 << random.random_range(0..8),
            3 if at < input.len() => drop(input.remove(at)),
            _ => {
                let end = random.random_range(at..=input.len());
                input.extend_from_within(at..end);
            }
        }
    }
    input
}
