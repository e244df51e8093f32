//! Exits with status 1 if the compiler has the bug that CONTRIBUTING.md describes under "The compiler".
//! The script `cargo` in this directory builds it with optimisations, and runs it.

use std::hint::black_box;
use std::process::ExitCode;

pub enum Tree {
    Value(u32),
    One,
    AtLeastFive(Box<Tree>),
    Largest(Vec<Tree>),
}

#[inline(never)]
fn evaluate(tree: &Tree) -> u32 {
    match tree {
        Tree::Value(value) => *value,
        Tree::One => 1,
        Tree::Largest(trees) => trees.iter().map(evaluate).max().unwrap_or(1),
        // The faulty optimiser turns this call into a loop, and then assumes that every result is at least 5.
        Tree::AtLeastFive(inner) => evaluate(inner).max(5),
    }
}

fn main() -> ExitCode {
    let result = evaluate(black_box(&Tree::One));
    // With that assumption, this comparison implies that the result is 5.
    if result <= 5 && black_box(result) == 1 { ExitCode::SUCCESS } else { ExitCode::FAILURE }
}
