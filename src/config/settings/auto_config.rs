//! The `auto_encrypt` and `auto_config` blocks (`spec/acl-and-tls.md` 16, 17).

use crate::setting::settings;
use std::collections::BTreeMap;
use std::net::IpAddr;
use tribune_types::GoDuration;
use tribune_types::secret::hidden;

settings! {
    /// The `auto_encrypt` block.
    AutoEncrypt {
        /// On a client agent, request a TLS certificate from the servers.
        tls: bool, Restart;
        /// On a server, issue TLS certificates to client agents.
        allow_tls: bool, Restart;
        /// Additional DNS SANs for the certificate.
        dns_san: Vec<String>, Restart;
    }
    keys {
        /// Additional IP SANs for the certificate.
        "ip_san": Texts, Restart;
    }
    derived {
        /// The parsed IP SANs.
        ip_san: Vec<IpAddr>;
    }
}

settings! {
    /// The `auto_config` block.
    AutoConfig {
        /// On a client agent, request the configuration from the servers.
        enabled: bool, Restart;
        /// JWT that authorizes the request. `CONSUL_INTRO_TOKEN` takes precedence.
        #[debug("{}", hidden(intro_token))]
        intro_token: String, Restart;
        /// File that contains the intro token.
        intro_token_file: String, Restart;
        /// Servers to contact, as `host` or `host:port`.
        server_addresses: Vec<String>, Restart;
        /// Additional DNS SANs for the certificate.
        dns_sans: Vec<String>, Restart;
        /// How a server authorizes requests.
        authorization: AutoConfigAuthorization, Block;
    }
    keys {
        /// Additional IP SANs for the certificate.
        "ip_sans": Texts, Restart;
    }
    derived {
        /// The parsed IP SANs.
        ip_sans: Vec<IpAddr>;
    }
}

settings! {
    /// The `auto_config.authorization` block.
    AutoConfigAuthorization {
        /// On a server, serve auto-config requests.
        enabled: bool, Restart;
    }
    keys {
        /// How intro tokens are validated.
        "static": Object(StaticAuthorizer::KEYS), Block;
    }
    derived {
        /// The parsed `static` block.
        rules: StaticAuthorizer;
    }
}

settings! {
    /// The `auto_config.authorization.static` block.
    StaticAuthorizer {
        /// Expressions over the token's claims. All must be true.
        claim_assertions: Vec<String>, Restart;
        /// PEM public keys for verifying tokens.
        jwt_validation_pub_keys: Vec<String>, Restart;
        /// URL of a JWKS for verifying tokens.
        jwks_url: String, Restart;
        /// PEM CA certificates for `jwks_url`.
        jwks_ca_cert: String, Restart;
        /// Base URL of an OIDC provider whose keys verify tokens.
        oidc_discovery_url: String, Restart;
        /// PEM CA certificates for `oidc_discovery_url`.
        oidc_discovery_ca_cert: String, Restart;
        /// Accepted signature algorithms.
        jwt_supported_algs: Vec<String>, Restart;
        /// Accepted audiences. The token's `aud` claim must include one.
        bound_audiences: Vec<String>, Restart;
        /// Required value of the `iss` claim.
        bound_issuer: String, Restart;
        /// Maps scalar claims to names for use in assertions.
        claim_mappings: BTreeMap<String, String>, Restart;
        /// Maps list claims to names for use in assertions.
        list_claim_mappings: BTreeMap<String, String>, Restart;
        /// Lifetime of a token without `exp`.
        expiration_leeway: GoDuration, Restart;
        /// How long before `exp` a token without `nbf` and `iat` becomes valid.
        not_before_leeway: GoDuration, Restart;
        /// Maximum clock skew when checking time claims.
        clock_skew_leeway: GoDuration, Restart;
    }
    keys {
        /// Allows a token to be used more than once. Tribune always allows this.
        "allow_reuse": Bool, Unused;
    }
}
