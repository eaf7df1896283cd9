//! Embeds texts with a BERT model, as Sentence-BERT does (Reimers and Gurevych, 2019): the mean of the tokens' vectors.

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

/// The settings under `[modules.embeddings]`.
#[derive(Debug, Clone, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub(crate) struct Settings {
    /// The folder with `config.json`, `tokenizer.json` and `model.safetensors`.
    model: PathBuf,
}

impl Default for Settings {
    fn default() -> Self {
        Self { model: "target/model".into() }
    }
}

pub(crate) struct Model {
    tokenizer: Tokenizer,
    bert: BertModel,
}

/// Loads the model. Only a host of the pool runs this factory, so no other node needs the files or the memory.
pub(crate) async fn new(settings: Config<Settings>) -> Result<EmbeddingsServer<Model>, BoxError> {
    let read = |name: &str| {
        let path = settings.model.join(name);
        let remedy = "download the model, or set `modules.embeddings.model`";
        fs::read(&path).map_err(|error| format!("can't read {}: {error}; {remedy}", path.display()))
    };
    let mut tokenizer = Tokenizer::from_bytes(read("tokenizer.json")?)?;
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
                "{} texts are too many; send {MAX_TEXTS} at most",
                texts.len()
            )));
        }
        let mut vectors = Vec::new();
        for text in &texts {
            vectors.push(self.vector(text).map_err(Status::from_error)?);
            // The call ends here if its caller has gone.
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
