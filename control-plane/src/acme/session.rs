//! Talking to an authority: every request is signed with the account's key and has a number that is good
//! once (RFC 8555, 6).

use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use bytes::Bytes;
use http::{Method, Response};
use ring::digest::{SHA256, digest};
use ring::rand::SystemRandom;
use ring::signature::{ECDSA_P256_SHA256_FIXED_SIGNING, EcdsaKeyPair, KeyPair as _};
use serde::Deserialize;
use serde::de::DeserializeOwned;
use serde_json::{Value, json};

use super::order::Failure;
use crate::https::{Https, Unanswered};

/// Requests that are sent again because their number was too old.
const ATTEMPTS: usize = 3;

/// Where an authority takes what.
#[derive(Debug, Deserialize)]
#[serde(rename_all = "camelCase")]
struct Directory {
    new_nonce: String,
    new_account: String,
    new_order: String,
}

/// What an authority says when it refuses (RFC 7807).
#[derive(Clone, Debug, Default, Deserialize)]
#[serde(default)]
pub(super) struct Problem {
    #[serde(rename = "type")]
    kind: String,
    pub(super) detail: String,
}

impl From<Problem> for Failure {
    fn from(problem: Problem) -> Self {
        if problem.kind.ends_with(":rateLimited") {
            return Self::Limited(problem.detail);
        }
        if problem.kind.ends_with(":accountDoesNotExist") {
            return Self::NoAccount;
        }
        let Problem { kind, detail } = problem;
        Self::Authority(format!("the authority refuses: {detail} ({kind})"))
    }
}

/// An account that talks to its authority.
pub(super) struct Session {
    https: Https,
    directory: Directory,
    key: EcdsaKeyPair,
    random: SystemRandom,
    /// The account's address; none before it has one.
    account: Option<String>,
    nonce: Option<String>,
}

/// Makes a key for an account, as PKCS #8.
pub(super) fn make_key() -> Result<Vec<u8>, Failure> {
    let random = SystemRandom::new();
    let key = EcdsaKeyPair::generate_pkcs8(&ECDSA_P256_SHA256_FIXED_SIGNING, &random);
    Ok(key.map_err(|_| Failure::Tls)?.as_ref().to_vec())
}

impl From<Unanswered> for Failure {
    fn from(Unanswered(why): Unanswered) -> Self {
        Self::Authority(why)
    }
}

impl Session {
    /// Begins to talk: as a known account, or to get one.
    pub(super) async fn open(
        https: Https,
        directory: &str,
        key: &[u8],
        account: Option<String>,
    ) -> Result<Self, Failure> {
        let random = SystemRandom::new();
        let key = EcdsaKeyPair::from_pkcs8(&ECDSA_P256_SHA256_FIXED_SIGNING, key, &random);
        let found = https.send(Method::GET, directory, String::new()).await?;
        Ok(Self {
            directory: read(&checked(found)?)?,
            https,
            key: key.map_err(|_| Failure::Tls)?,
            random,
            account,
            nonce: None,
        })
    }

    /// Makes the account, or finds the one that this key has already.
    pub(super) async fn register(&mut self, contact: Option<&str>) -> Result<String, Failure> {
        let contact: Vec<&str> = contact.into_iter().collect();
        let asked = json!({"termsOfServiceAgreed": true, "contact": contact});
        let place = self.directory.new_account.clone();
        let (account, _) = self.create(&place, &asked).await?;
        self.account = Some(account.clone());
        Ok(account)
    }

    /// Makes an order; returns its address, and what it is.
    pub(super) async fn order(&mut self, asked: &Value) -> Result<(String, Bytes), Failure> {
        let place = self.directory.new_order.clone();
        self.create(&place, asked).await
    }

    async fn create(&mut self, place: &str, asked: &Value) -> Result<(String, Bytes), Failure> {
        let made = self.post(place, Some(asked)).await?;
        let address = made.headers().get(http::header::LOCATION);
        let address = address.and_then(|address| address.to_str().ok());
        let address = address.ok_or_else(nonsense)?.to_owned();
        Ok((address, made.into_body()))
    }

    /// What there is at an address.
    pub(super) async fn read<T: DeserializeOwned>(&mut self, place: &str) -> Result<T, Failure> {
        read(self.post(place, None).await?.body())
    }

    /// Sends something to an address, or asks what is there; again if its number was too old.
    pub(super) async fn post(
        &mut self,
        place: &str,
        payload: Option<&Value>,
    ) -> Result<Response<Bytes>, Failure> {
        let mut attempts = 1;
        loop {
            let nonce = self.take_nonce().await?;
            let body = self.sign(place, &nonce, payload)?;
            let answer = self.https.send(Method::POST, place, body).await?;
            self.nonce = nonce_of(&answer);
            let problem: Problem = serde_json::from_slice(answer.body()).unwrap_or_default();
            let is_old = problem.kind.ends_with(":badNonce") && !answer.status().is_success();
            if !is_old || attempts == ATTEMPTS {
                return match answer.status().is_success() {
                    true => Ok(answer),
                    false => Err(refused(&answer)),
                };
            }
            attempts += 1;
        }
    }

    async fn take_nonce(&mut self) -> Result<String, Failure> {
        if let Some(nonce) = self.nonce.take() {
            return Ok(nonce);
        }
        let place = &self.directory.new_nonce;
        let answer = self.https.send(Method::HEAD, place, String::new()).await?;
        nonce_of(&answer).ok_or_else(nonsense)
    }

    fn sign(&self, place: &str, nonce: &str, payload: Option<&Value>) -> Result<String, Failure> {
        let mut head = json!({"alg": "ES256", "nonce": nonce, "url": place});
        let (name, value) = match &self.account {
            Some(account) => ("kid", json!(account)),
            None => ("jwk", self.public_key()),
        };
        if let Some(head) = head.as_object_mut() {
            head.insert(name.to_owned(), value);
        }
        let head = URL_SAFE_NO_PAD.encode(head.to_string());
        // Nothing at all is what asks for something.
        let payload = payload.map_or_else(String::new, Value::to_string);
        let payload = URL_SAFE_NO_PAD.encode(payload);
        let signed = format!("{head}.{payload}");
        let signature = self.key.sign(&self.random, signed.as_bytes());
        let signature = URL_SAFE_NO_PAD.encode(signature.map_err(|_| Failure::Tls)?);
        Ok(json!({"protected": head, "payload": payload, "signature": signature}).to_string())
    }

    /// As a JSON Web Key; its members are in the order that a thumbprint needs.
    fn public_key(&self) -> Value {
        // A sign for the form, and both coordinates of the point.
        let point = self.key.public_key().as_ref();
        let part = |range| URL_SAFE_NO_PAD.encode(point.get(range).unwrap_or_default());
        json!({"crv": "P-256", "kty": "EC", "x": part(1..33), "y": part(33..65)})
    }

    /// What proves that a challenge was for this account (RFC 8555, 8.1).
    pub(super) fn key_authorization(&self, token: &str) -> String {
        let key = self.public_key();
        let member = |name: &str| format!("\"{name}\":{}", key.get(name).unwrap_or(&Value::Null));
        let text = format!("{{{}}}", ["crv", "kty", "x", "y"].map(member).join(","));
        let thumbprint = URL_SAFE_NO_PAD.encode(digest(&SHA256, text.as_bytes()));
        format!("{token}.{thumbprint}")
    }
}

fn nonce_of(answer: &Response<Bytes>) -> Option<String> {
    let nonce = answer.headers().get("replay-nonce")?;
    nonce.to_str().ok().map(str::to_owned)
}

fn checked(answer: Response<Bytes>) -> Result<Bytes, Failure> {
    if answer.status().is_success() {
        return Ok(answer.into_body());
    }
    Err(refused(&answer))
}

fn refused(answer: &Response<Bytes>) -> Failure {
    match serde_json::from_slice::<Problem>(answer.body()) {
        Ok(problem) => problem.into(),
        Err(_) => Failure::Authority(format!("the authority answers with {}", answer.status())),
    }
}

pub(super) fn read<T: DeserializeOwned>(body: &Bytes) -> Result<T, Failure> {
    serde_json::from_slice(body).map_err(|_| nonsense())
}

fn nonsense() -> Failure {
    Failure::Authority("the authority says something that is not ACME".to_owned())
}
