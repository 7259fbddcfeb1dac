//! Runs each target on its seeds, and on those with huge numbers in them. `STEAD_HUGE_NUMBERS` says on how many for
//! each seed.

use std::sync::{Mutex, PoisonError};

use crate::{TARGETS, Target};

/// They set owners and trusted attributes.
const NEED_ROOT: [&str; 2] = ["layer", "backup"];
const DECIMAL: [&str; 7] =
    ["999", "999999", "99999999", "2147483647", "4294967295", "9223372036854775807", "18446744073709551615"];
/// Lengths in both orders of bytes, as a varint, and in tar's octal.
const BINARY: [&[u8]; 6] =
    [&[0xff; 2], &[0xff; 4], &[0xff; 8], &[0x7f, 0xff, 0xff, 0x7f], &[0xff, 0xff, 0xff, 0xff, 0x0f], b"77777777777"];

/// The targets share the peak of memory and a directory.
static ALONE: Mutex<()> = Mutex::new(());

/// Puts a huge number in the place of one of a text, or anywhere into other bytes.
fn inflate(input: &mut Vec<u8>, seed: u64) {
    let draw =
        |what: &str, count: usize| (stead_api::fnv1a(format!("{seed} {what}").as_bytes()) >> 16) as usize % count;
    let begins_number = |at: &usize| input[*at].is_ascii_digit() && (*at == 0 || !input[at - 1].is_ascii_digit());
    let numbers: Vec<usize> = (0..input.len()).filter(begins_number).collect();
    let is_text = !input.contains(&0);
    if is_text && !numbers.is_empty() {
        let start = numbers[draw("place", numbers.len())];
        let length = input[start..].iter().take_while(|byte| byte.is_ascii_digit()).count();
        input.splice(start..start + length, DECIMAL[draw("number", DECIMAL.len())].bytes());
        return;
    }
    // Archives and logs are mostly padding.
    let places: Vec<usize> = (0..input.len()).filter(|at| input[*at..].iter().take(4).any(|byte| *byte != 0)).collect();
    let start = places[draw("place", places.len())];
    for (byte, new) in input[start..].iter_mut().zip(BINARY[draw("number", BINARY.len())]) {
        *byte = *new;
    }
}

/// Returns the inputs on which the target has failed.
fn failures(target: &Target) -> Vec<String> {
    let _alone = ALONE.lock().unwrap_or_else(PoisonError::into_inner);
    let rounds: u64 = std::env::var("STEAD_HUGE_NUMBERS").map_or(30, |count| count.parse().unwrap());
    assert!(!target.check(&[0xff; 600]), "{}", target.name);
    let mut failures = Vec::new();
    for (number, seed) in (target.seeds)().iter().enumerate() {
        if !target.check(seed) {
            failures.push(format!("{} refuses its seed {number}", target.name));
        }
        for round in 0..rounds {
            let mut input = seed.clone();
            for nth in 0..=round % 3 {
                inflate(&mut input, 3 * round + nth);
            }
            if std::panic::catch_unwind(|| target.check(&input)).is_err() {
                failures.push(format!("{}: {}", target.name, input.escape_ascii()));
                break;
            }
        }
    }
    failures
}

fn check_all(is_chosen: impl Fn(&str) -> bool) {
    let failures: Vec<String> = TARGETS.iter().filter(|target| is_chosen(target.name)).flat_map(failures).collect();
    assert!(failures.is_empty(), "{}", failures.join("\n"));
}

#[test]
fn parsers_accept_their_seeds_and_survive_huge_numbers() {
    check_all(|name| !NEED_ROOT.contains(&name));
}

#[test]
#[ignore = "needs root"]
fn unpackers_accept_their_seeds_and_survive_huge_numbers() {
    check_all(|name| NEED_ROOT.contains(&name));
}
