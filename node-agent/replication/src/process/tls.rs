//! Mutual TLS 1.3 between the copies of one volume, with raw public keys (RFC 7250). Only the keys that the leader
//! names are accepted, so no certificate can expire under a running volume. ALPN binds a connection to its volume.

use std::collections::BTreeMap;
use std::io;
use std::sync::Arc;

use ring::digest::{SHA256, digest};
use rustls::client::danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier};
use rustls::crypto::ring::default_provider;
use rustls::pki_types::pem::PemObject as _;
use rustls::pki_types::{CertificateDer, PrivateKeyDer, ServerName, UnixTime};
use rustls::server::danger::{ClientCertVerified, ClientCertVerifier};
use rustls::sign::CertifiedKey;
use rustls::version::TLS13;
use rustls::{ClientConfig, DigitallySignedStruct, Error, ServerConfig, SignatureScheme};
use skiff_api::volume::replication::{Assignment, Peer};
use tokio::io::AsyncWriteExt as _;
use tokio::net::TcpStream;
use tokio_rustls::{TlsAcceptor, TlsConnector, TlsStream};

use crate::control::PREAMBLE;

#[derive(Clone, Default)]
pub(super) struct Credentials {
    key: String,
    volume: String,
    peers: BTreeMap<String, Peer>,
}

impl Credentials {
    pub(super) fn update(&mut self, key: &str, assignment: &Assignment) {
        key.clone_into(&mut self.key);
        self.volume.clone_from(&assignment.name);
        self.peers.clone_from(&assignment.peers);
    }

    fn own_key(&self) -> io::Result<Arc<CertifiedKey>> {
        let read = || {
            let der = PrivateKeyDer::from_pem_slice(self.key.as_bytes()).ok()?;
            let key = default_provider().key_provider.load_private_key(der).ok()?;
            let public = CertificateDer::from(key.public_key()?.to_vec());
            Some(Arc::new(CertifiedKey::new(vec![public], key)))
        };
        read().ok_or_else(|| io::Error::other("cannot read the node's key"))
    }

    fn peer(&self, node: &str) -> io::Result<&Peer> {
        let unknown = || io::Error::other("the node's address and key are unknown");
        self.peers.get(node).ok_or_else(unknown)
    }

    pub(super) async fn connect(&self, node: &str) -> io::Result<TlsStream<TcpStream>> {
        let peer = self.peer(node)?;
        let key = rustls::client::AlwaysResolvesClientRawPublicKeys::new(self.own_key()?);
        let mut config = ClientConfig::builder_with_provider(default_provider().into())
            .with_protocol_versions(&[&TLS13])
            .map_err(io::Error::other)?
            .dangerous()
            .with_custom_certificate_verifier(Arc::new(Pinned(peer.key_hash.clone())))
            .with_client_cert_resolver(Arc::new(key));
        config.alpn_protocols = vec![self.volume.clone().into()];
        let length = u8::try_from(self.volume.len()).map_err(io::Error::other)?;
        let connecting = async {
            let mut stream = skiff_util::dial::tcp(peer.address).await?;
            stream
                .write_all(&[PREAMBLE.as_slice(), &[length], self.volume.as_bytes()].concat())
                .await?;
            TlsConnector::from(Arc::new(config)).connect(peer.address.ip().into(), stream).await
        };
        let failed =
            |error| io::Error::other(format!("cannot connect to {}: {error}", peer.address));
        Ok(connecting.await.map_err(failed)?.into())
    }

    /// Accepts a connection from `node`, whose preamble the agent has read.
    pub(super) async fn accept(
        &self,
        node: &str,
        stream: TcpStream,
    ) -> io::Result<TlsStream<TcpStream>> {
        let key = rustls::server::AlwaysResolvesServerRawPublicKeys::new(self.own_key()?);
        let mut config = ServerConfig::builder_with_provider(default_provider().into())
            .with_protocol_versions(&[&TLS13])
            .map_err(io::Error::other)?
            .with_client_cert_verifier(Arc::new(Pinned(self.peer(node)?.key_hash.clone())))
            .with_cert_resolver(Arc::new(key));
        config.alpn_protocols = vec![self.volume.clone().into()];
        config.send_tls13_tickets = 0;
        stream.set_nodelay(true)?;
        Ok(TlsAcceptor::from(Arc::new(config)).accept(stream).await?.into())
    }
}

/// The comma-separated hashes of one node's keys. It has two while it changes its key.
#[derive(Debug)]
struct Pinned(String);

impl Pinned {
    fn check(&self, key: &[u8]) -> Result<(), Error> {
        let hash = hex::encode(digest(&SHA256, key));
        let is_known = self.0.split(',').any(|pinned| pinned == hash);
        is_known
            .then_some(())
            .ok_or_else(|| Error::General("the peer does not have the node's key".into()))
    }
}

/// The methods that rustls' two verifier traits have in common.
macro_rules! verify_signatures {
    () => {
        fn verify_tls12_signature(
            &self,
            _: &[u8],
            _: &CertificateDer<'_>,
            _: &DigitallySignedStruct,
        ) -> Result<HandshakeSignatureValid, Error> {
            Err(rustls::PeerIncompatible::Tls12NotOffered.into())
        }

        fn verify_tls13_signature(
            &self,
            message: &[u8],
            key: &CertificateDer<'_>,
            signature: &DigitallySignedStruct,
        ) -> Result<HandshakeSignatureValid, Error> {
            let algorithms = default_provider().signature_verification_algorithms;
            let key = key.as_ref().into();
            rustls::crypto::verify_tls13_signature_with_raw_key(
                message,
                &key,
                signature,
                &algorithms,
            )
        }

        fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
            default_provider().signature_verification_algorithms.supported_schemes()
        }

        fn requires_raw_public_keys(&self) -> bool {
            true
        }
    };
}

impl ServerCertVerifier for Pinned {
    fn verify_server_cert(
        &self,
        key: &CertificateDer<'_>,
        _: &[CertificateDer<'_>],
        _: &ServerName<'_>,
        _: &[u8],
        _: UnixTime,
    ) -> Result<ServerCertVerified, Error> {
        self.check(key).map(|()| ServerCertVerified::assertion())
    }

    verify_signatures!();
}

impl ClientCertVerifier for Pinned {
    fn root_hint_subjects(&self) -> &[rustls::DistinguishedName] {
        &[]
    }

    fn verify_client_cert(
        &self,
        key: &CertificateDer<'_>,
        _: &[CertificateDer<'_>],
        _: UnixTime,
    ) -> Result<ClientCertVerified, Error> {
        self.check(key).map(|()| ClientCertVerified::assertion())
    }

    verify_signatures!();
}

#[cfg(test)]
mod tests {
    use rcgen::{KeyPair, PublicKeyData as _};
    use tokio::io::AsyncReadExt as _;

    use super::*;

    #[tokio::test]
    async fn both_keys_and_the_volume_must_match() {
        let [a, b, stranger] = [(); 3].map(|()| KeyPair::generate().unwrap());
        let rows = [
            ("all match", &a, &b, "v", true),
            ("another client", &stranger, &b, "v", false),
            ("another server", &a, &stranger, "v", false),
            ("another volume", &a, &b, "w", false),
        ];
        for (name, client, server, volume, is_accepted) in rows {
            let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
            let address = listener.local_addr().unwrap();
            let credentials = |own: &KeyPair, volume: &str, peer: &KeyPair| {
                let hash = hex::encode(digest(&SHA256, &peer.subject_public_key_info()));
                let peers =
                    [("peer".into(), Peer { address, key_hash: format!("00,{hash}") })].into();
                Credentials { key: own.serialize_pem(), volume: volume.into(), peers }
            };
            let (client, server) = (credentials(client, "v", &b), credentials(server, volume, &a));
            let accepting = async {
                let (mut stream, _) = listener.accept().await.unwrap();
                stream.read_exact(&mut [0; PREAMBLE.len() + 2]).await.unwrap();
                server.accept("peer", stream).await
            };
            let (_connected, accepted) = tokio::join!(client.connect("peer"), accepting);
            assert_eq!(accepted.is_ok(), is_accepted, "{name}");
        }
    }
}
