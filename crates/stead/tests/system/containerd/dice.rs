//! Choices that follow from a seed.

use ring::digest::{SHA256, digest};

pub struct Dice {
    seed: String,
    throws: u64,
}

impl Dice {
    pub fn new(seed: String) -> Dice {
        Dice { seed, throws: 0 }
    }

    pub fn below(&mut self, bound: usize) -> usize {
        self.throws += 1;
        let hash = digest(&SHA256, format!("{} {}", self.seed, self.throws).as_bytes());
        usize::from(hash.as_ref()[0]) % bound
    }

    pub fn one_in(&mut self, cases: usize) -> bool {
        self.below(cases) == 0
    }

    pub fn pick<T: Clone>(&mut self, choices: &[T]) -> T {
        choices[self.below(choices.len())].clone()
    }
}
