//! Computes embedding vectors from the text of rows, using a service with OpenAI's embeddings API.
//!
//! A [`Transform`] is the operator's setting, and an [`Embedder`] applies it to one view. A sink
//! that stores embeddings has two more columns for each transform: the vector, and a
//! hash of its text by which a stored vector is recognised and reused.

mod batch;
mod batch_limit;
mod embedder;
mod endpoint;
mod numbers;
mod outcome;
mod pipeline;
mod protocol;
mod queue;
mod settings;
mod vectors;

pub use batch::Extended;
pub use embedder::{Embedder, lost_source, with_columns};
pub use outcome::{Embedded, Refusal};
pub use pipeline::{VectorStore, embed_batch};
pub use queue::{EmbeddingQueue, Event, check_service};
pub use settings::{Element, Transform, check_secret_name, check_transforms};
pub use vectors::Vectors;

use crate::wording::invalid;
