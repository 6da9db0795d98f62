//! A certificate authority that speaks ACME (RFC 8555), for one gateway: it asks there, whatever a host's name
//! resolves to. It checks signatures and nonces as a real one does, and refuses when a test says so.

mod alpn;
mod asked;
mod wire;

use std::collections::{BTreeMap, BTreeSet};
use std::net::{SocketAddr, TcpListener};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::thread;

use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use rcgen::{
    BasicConstraints, CertificateParams, CertificateSigningRequestParams, IsCa, Issuer, KeyPair,
};
use serde_json::{Value, json};

use self::asked::Jws;
use self::wire::Said;

/// What the authority does instead of its work.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Fault {
    /// It takes no more orders.
    RateLimited,
    /// It finds nobody at any host.
    Unreachable,
}

/// A running authority; it ends with the test's process.
pub struct Authority {
    address: SocketAddr,
    root: String,
    state: Arc<Mutex<State>>,
}

/// What it remembers.
struct State {
    address: SocketAddr,
    /// Where it asks.
    site: SocketAddr,
    /// The one challenge that it offers.
    proof: &'static str,
    issuer: Issuer<'static, KeyPair>,
    fault: Option<Fault>,
    nonces: BTreeSet<String>,
    /// Keys of accounts, by number.
    accounts: Vec<Value>,
    orders: Vec<Order>,
}

#[derive(Default)]
struct Order {
    /// What each host has been found to be; nothing before it was asked.
    hosts: BTreeMap<String, Option<bool>>,
    chain: Option<String>,
}

impl Authority {
    /// Starts one that asks a gateway at its HTTP address.
    ///
    /// # Panics
    /// If there is no port for it.
    #[must_use]
    pub fn start(site: SocketAddr) -> Self {
        let mut asked = CertificateParams::new([]).expect("no names");
        asked.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
        let key = KeyPair::generate().expect("a key");
        let root = asked.self_signed(&key).expect("a certificate").pem();
        let issuer = Issuer::from_ca_cert_pem(&root, key).expect("an issuer");
        let tls = wire::tls(&issuer);
        let listener = TcpListener::bind("127.0.0.1:0").expect("a free port");
        let address = listener.local_addr().expect("the port's address");
        let state = Arc::new(Mutex::new(State {
            address,
            site,
            proof: "http-01",
            issuer,
            fault: None,
            nonces: BTreeSet::new(),
            accounts: Vec::new(),
            orders: Vec::new(),
        }));
        let shared = Arc::clone(&state);
        thread::spawn(move || {
            for stream in listener.incoming().flatten() {
                // Who hangs up is no concern of others.
                wire::serve(stream, &tls, |request| lock(&shared).answer(request))
                    .unwrap_or_default();
            }
        });
        Self {
            address,
            root,
            state,
        }
    }

    /// Where it is.
    #[must_use]
    pub fn directory(&self) -> String {
        format!("https://{}/directory", self.address)
    }

    /// The certificate that its own and all others are signed by, as PEM.
    #[must_use]
    pub fn root(&self) -> &str {
        &self.root
    }

    /// Has it ask by TLS-ALPN-01 from now on, at the gateway's HTTPS address.
    pub fn ask_by_alpn(&self, site: SocketAddr) {
        let mut state = lock(&self.state);
        (state.site, state.proof) = (site, "tls-alpn-01");
    }

    /// Breaks it, or mends it.
    pub fn set(&self, fault: Option<Fault>) {
        lock(&self.state).fault = fault;
    }

    /// Has it know nobody any more, as one that was set up anew.
    pub fn forget_accounts(&self) {
        lock(&self.state).accounts.fill(Value::Null);
    }

    /// How many orders it has taken.
    #[must_use]
    pub fn orders(&self) -> usize {
        lock(&self.state).orders.len()
    }
}

fn lock(state: &Mutex<State>) -> MutexGuard<'_, State> {
    state.lock().unwrap_or_else(PoisonError::into_inner)
}

fn problem(status: u16, kind: &str, detail: &str) -> Said {
    let kind = format!("urn:ietf:params:acme:error:{kind}");
    Said::new(status, &json!({"type": kind, "detail": detail}))
}

impl State {
    fn answer(&mut self, request: &wire::Asked) -> Said {
        let mut said = self.respond(request);
        let nonce = format!("nonce-{}", self.nonces.len());
        self.nonces.insert(nonce.clone());
        said.headers.push(("Replay-Nonce", nonce));
        said
    }

    fn url(&self, path: &str) -> String {
        format!("https://{}/{path}", self.address)
    }

    fn respond(&mut self, request: &wire::Asked) -> Said {
        let parts: Vec<&str> = request.path.trim_start_matches('/').split('/').collect();
        match parts[0] {
            "directory" => {
                return Said::new(
                    200,
                    &json!({"newNonce": self.url("nonce"),
                    "newAccount": self.url("account"), "newOrder": self.url("orders")}),
                );
            }
            "nonce" => return Said::new(200, &json!({})),
            _ => {}
        }
        let Some(asked) = Jws::read(&request.body, &self.accounts, &self.url("")) else {
            return match self.accounts.contains(&Value::Null) {
                true => problem(400, "accountDoesNotExist", "who is that?"),
                false => problem(400, "malformed", "the signature is wrong"),
            };
        };
        // Each is good once, and those of the future are not good at all.
        if !self.nonces.contains(&asked.nonce) {
            return problem(400, "badNonce", "try again");
        }
        self.nonces.remove(&asked.nonce);
        self.nonces.insert(format!("{} is used", asked.nonce));
        let number = parts.get(1).and_then(|number| number.parse().ok());
        match (parts[0], number) {
            ("account", None) => self.register(asked.key),
            ("orders", None) => self.take(&asked.payload),
            ("orders", Some(number)) => self.order(200, number),
            ("authorizations", Some(number)) => self.authorization(number, parts[2]),
            ("challenges", Some(number)) => {
                self.check(number, parts[2], &asked.key);
                Said::new(200, &self.challenge(number, parts[2]))
            }
            ("finalize", Some(number)) => self.sign(number, &asked.payload),
            ("certificates", Some(number)) => {
                let chain = self.orders[number].chain.clone();
                Said::text(200, chain.expect("the order is done"))
            }
            _ => problem(404, "malformed", &request.path),
        }
    }

    fn register(&mut self, key: Value) -> Said {
        self.accounts.push(key);
        let place = self.url(&format!("account/{}", self.accounts.len() - 1));
        let mut said = Said::new(201, &json!({"status": "valid"}));
        said.headers.push(("Location", place));
        said
    }

    fn take(&mut self, payload: &Value) -> Said {
        if self.fault == Some(Fault::RateLimited) {
            return problem(429, "rateLimited", "too many certificates already issued");
        }
        let all = payload["identifiers"].as_array().expect("identifiers");
        let hosts = all.iter().map(|one| {
            let host = one["value"].as_str().expect("a name");
            (host.to_owned(), None)
        });
        self.orders.push(Order {
            hosts: hosts.collect(),
            chain: None,
        });
        let number = self.orders.len() - 1;
        let mut said = self.order(201, number);
        let place = self.url(&format!("orders/{number}"));
        said.headers.push(("Location", place));
        said
    }

    fn order(&self, code: u16, number: usize) -> Said {
        let order = &self.orders[number];
        let mut found = order.hosts.values();
        let status = if order.chain.is_some() {
            "valid"
        } else if order.hosts.values().any(|found| *found == Some(false)) {
            "invalid"
        } else if found.all(|found| *found == Some(true)) {
            "ready"
        } else {
            "pending"
        };
        let hosts = order.hosts.keys();
        let parts = hosts.map(|host| self.url(&format!("authorizations/{number}/{host}")));
        let names = order
            .hosts
            .keys()
            .map(|host| json!({"type": "dns", "value": host}));
        Said::new(
            code,
            &json!({"status": status, "identifiers": names.collect::<Vec<_>>(),
            "authorizations": parts.collect::<Vec<_>>(),
            "finalize": self.url(&format!("finalize/{number}")),
            "certificate": self.url(&format!("certificates/{number}"))}),
        )
    }

    fn authorization(&self, number: usize, host: &str) -> Said {
        let challenge = self.challenge(number, host);
        Said::new(
            200,
            &json!({"status": challenge["status"], "challenges": [challenge],
            "identifier": {"type": "dns", "value": host}}),
        )
    }

    fn challenge(&self, number: usize, host: &str) -> Value {
        let url = self.url(&format!("challenges/{number}/{host}"));
        let token = format!("token-{number}");
        let mut challenge = json!({"type": self.proof, "url": url, "token": token});
        challenge["status"] = match self.orders[number].hosts[host] {
            None => "pending".into(),
            Some(true) => "valid".into(),
            Some(false) => {
                let error = problem(403, "unauthorized", "another answer came");
                challenge["error"] = serde_json::from_str(&error.body).expect("JSON");
                "invalid".into()
            }
        };
        challenge
    }

    /// Asks the gateway.
    fn check(&mut self, number: usize, host: &str, key: &Value) {
        let token = format!("token-{number}");
        let expected = format!("{token}.{}", asked::thumbprint(key));
        let path = format!("/.well-known/acme-challenge/{token}");
        let is_right = match self.proof {
            _ if self.fault == Some(Fault::Unreachable) => false,
            "http-01" => {
                wire::get(self.site, host, &path).is_ok_and(|answer| answer.trim_end() == expected)
            }
            _ => alpn::proves(self.site, host, &expected) == Some(true),
        };
        self.orders[number]
            .hosts
            .insert(host.to_owned(), Some(is_right));
    }

    fn sign(&mut self, number: usize, payload: &Value) -> Said {
        let request = payload["csr"].as_str().expect("a request");
        let request = URL_SAFE_NO_PAD.decode(request).expect("base64");
        let request = CertificateSigningRequestParams::from_der(&request.into());
        let signed = request.expect("a request").signed_by(&self.issuer);
        let chain = signed.expect("a certificate").pem();
        self.orders[number].chain = Some(chain);
        self.order(200, number)
    }
}
