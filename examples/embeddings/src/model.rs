//! The `embeddings` module, which computes text embeddings with a BERT model.
//!
//! As in Sentence-BERT (Reimers and Gurevych, 2019), a text's embedding is the mean of its token vectors.

use std::{fs, path::PathBuf};

use candle_core::{DType, Device, Tensor};
use candle_nn::VarBuilder;
use candle_transformers::models::bert::BertModel;
use outpost::{BoxError, Config};
use serde::{Deserialize, Serialize};
use tokenizers::Tokenizer;
use tonic::{Request, Response, Status};

use crate::v1::{
    EmbedRequest, EmbedResponse, Vector,
    embeddings_server::{Embeddings, EmbeddingsServer},
};

const MAX_TEXTS: usize = 256;

/// Settings from the `[modules.embeddings]` table of the configuration file.
#[derive(Debug, Clone, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub(crate) struct ModelSettings {
    /// Directory that contains `config.json`, `tokenizer.json` and `model.safetensors`.
    model: PathBuf,
}

impl Default for ModelSettings {
    fn default() -> Self {
        Self { model: "target/model".into() }
    }
}

pub(crate) struct Model {
    tokenizer: Tokenizer,
    bert: BertModel,
}

/// Loads the model.
///
/// This factory only runs on the pool's hosts, so the other nodes need neither the model files nor the memory for them.
pub(crate) async fn new(settings: Config<ModelSettings>) -> Result<EmbeddingsServer<Model>, BoxError> {
    let read = |name: &str| {
        let path = settings.model.join(name);
        let remedy = "download the model or set `modules.embeddings.model`";
        fs::read(&path).map_err(|error| format!("failed to read `{}`: {error}; {remedy}", path.display()))
    };
    let mut tokenizer = Tokenizer::from_bytes(read("tokenizer.json")?)?;
    // Padding is unnecessary because texts are embedded one at a time, and it would skew the mean.
    tokenizer.with_padding(None);
    let weights =
        VarBuilder::from_buffered_safetensors(read("model.safetensors")?, DType::F32, &Device::cuda_if_available(0)?)?;
    let bert = BertModel::load(weights, &serde_json::from_slice(&read("config.json")?)?)?;
    Ok(EmbeddingsServer::new(Model { tokenizer, bert }))
}

#[tonic::async_trait]
impl Embeddings for Model {
    async fn embed(&self, request: Request<EmbedRequest>) -> Result<Response<EmbedResponse>, Status> {
        let texts = request.into_inner().texts;
        if texts.len() > MAX_TEXTS {
            return Err(Status::invalid_argument(format!(
                "request contains {} texts, which exceeds the limit of {MAX_TEXTS}",
                texts.len()
            )));
        }
        let mut vectors = Vec::new();
        for text in &texts {
            vectors.push(self.vector(text).map_err(Status::from_error)?);
            // Yield between texts, so that the call can be cancelled if the caller has disconnected.
            tokio::task::yield_now().await;
        }
        Ok(Response::new(EmbedResponse { vectors }))
    }
}

impl Model {
    fn vector(&self, text: &str) -> Result<Vector, BoxError> {
        let tokens = Tensor::new(self.tokenizer.encode(text, true)?.get_ids(), &self.bert.device)?.unsqueeze(0)?;
        let mean = self.bert.forward(&tokens, &tokens.zeros_like()?, None)?.squeeze(0)?.mean(0)?;
        let length = mean.sqr()?.sum_all()?.sqrt()?;
        Ok(Vector { values: mean.broadcast_div(&length)?.to_vec1()? })
    }
}
