//! `AutoEncrypt.Sign`: issues an agent's first certificate along with the CA roots
//! (`spec/acl-and-tls.md` 16).

use crate::{AnsweredBy, Endpoint, Server};
use futures::future::BoxFuture;
use tribune_rpc::method::{AutoEncryptSign, ConnectCaRoots, ConnectCaSign};
use tribune_tls::x509::pem_text;
use tribune_types::ca::{CaSignRequest, IndexedCaRoots, IssuedCert, SignedResponse};
use tribune_types::requests::DcRequest;
use tribune_types::{Error, Result};

/// An issued certificate with the roots that its holder should trust.
pub(super) struct Welcome {
    pub cert: IssuedCert,
    pub roots: IndexedCaRoots,
    /// The CA certificates from the servers' TLS configuration, as PEM.
    pub manual_roots: Vec<String>,
}

/// Has the leader sign the CSR and returns the certificate with the CA roots.
pub(super) async fn welcome(server: &Server, request: CaSignRequest) -> Result<Welcome> {
    let cert = server.call_anywhere::<ConnectCaSign>(request).await?;
    let roots = server.call_anywhere::<ConnectCaRoots>(DcRequest::default()).await?;
    let manual = server.config().tls.manual_roots();
    Ok(Welcome { cert, roots, manual_roots: manual.iter().map(|root| pem_text("CERTIFICATE", root)).collect() })
}

impl Endpoint for AutoEncryptSign {
    const ANSWERED_BY: AnsweredBy = AnsweredBy::Here;

    fn serve(server: &Server, args: CaSignRequest) -> BoxFuture<'_, Result<SignedResponse>> {
        Box::pin(async move {
            if !server.hands_out_certificates() {
                return Err(Error::new("AutoEncrypt.AllowTLS must be enabled in order to use this endpoint"));
            }
            let own = &server.config().datacenter;
            if args.datacenter != *own {
                return Err(Error::new(format!(
                    "mismatched datacenter (client_dc='{}' server_dc='{own}'); check client has same datacenter set as servers",
                    args.datacenter
                )));
            }
            let welcome = welcome(server, args).await?;
            Ok(SignedResponse {
                issued_cert: welcome.cert,
                connect_ca_roots: welcome.roots,
                manual_ca_roots: welcome.manual_roots,
                gossip_key: String::new(),
                verify_server_hostname: server.config().tls.verifies_names(),
            })
        })
    }
}
