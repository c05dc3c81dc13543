//! Correctness checks that share no code with the product.

pub(crate) mod audit;
pub(crate) mod doc_examples;
pub(crate) mod history;
pub(crate) mod linearizable;
pub(crate) mod state;
