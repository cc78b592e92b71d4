//! `AutoEncrypt.Sign`: issues an agent's first certificate along with the CA roots
//! (`spec/acl-and-tls.md` 16).

use crate::{Endpoint, ServedBy, Server};
use futures::future::BoxFuture;
use tribune_messages::ca::{CaSignRequest, IndexedCaRoots, SignedResponse};
use tribune_messages::requests::DcRequest;
use tribune_rpc::method::{AutoEncryptSign, ConnectCaRoots, ConnectCaSign};
use tribune_tls::x509::encode_pem;
use tribune_types::ca::IssuedCert;
use tribune_types::{Error, Result};

/// An issued certificate with the roots that its holder should trust.
pub(super) struct CertBundle {
    pub cert: IssuedCert,
    pub roots: IndexedCaRoots,
    /// The CA certificates from the servers' TLS configuration, as PEM.
    pub manual_roots: Vec<String>,
}

/// Has the leader sign the CSR and returns the certificate with the CA roots.
pub(super) async fn issue_bundle(server: &Server, request: CaSignRequest) -> Result<CertBundle> {
    let cert = server.call_anywhere::<ConnectCaSign>(request).await?;
    let roots = server.call_anywhere::<ConnectCaRoots>(DcRequest::default()).await?;
    let manual = server.config().tls.manual_roots();
    Ok(CertBundle { cert, roots, manual_roots: manual.iter().map(|root| encode_pem("CERTIFICATE", root)).collect() })
}

impl Endpoint for AutoEncryptSign {
    const SERVED_BY: ServedBy = ServedBy::Here;

    fn serve(server: &Server, args: CaSignRequest) -> BoxFuture<'_, Result<SignedResponse>> {
        Box::pin(async move {
            if !server.allows_auto_encrypt() {
                return Err(Error::new("AutoEncrypt.AllowTLS must be enabled in order to use this endpoint"));
            }
            let own = &server.config().datacenter;
            if args.datacenter != *own {
                return Err(Error::new(format!(
                    "mismatched datacenter (client_dc='{}' server_dc='{own}'); check client has same datacenter set as servers",
                    args.datacenter
                )));
            }
            let bundle = issue_bundle(server, args).await?;
            Ok(SignedResponse {
                issued_cert: bundle.cert,
                connect_ca_roots: bundle.roots,
                manual_ca_roots: bundle.manual_roots,
                gossip_key: String::new(),
                verify_server_hostname: server.config().tls.verifies_names(),
            })
        })
    }
}
