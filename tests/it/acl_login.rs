//! ACL login with JWT, Kubernetes and AWS IAM auth methods, using generated keys and mock servers.

use crate::support::jwt::{Signer, now};
use crate::support::mock_server::serve;
use crate::support::*;
use base64::Engine;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use serde_json::{Value, json};
use std::process::Output;

#[track_caller]
fn ok(output: &Output) -> String {
    assert_eq!(output.status.code(), Some(0), "stdout: {}\nstderr: {}", stdout(output), stderr(output));
    stdout(output)
}

#[track_caller]
fn fails(output: &Output) -> String {
    assert_eq!(output.status.code(), Some(1), "stdout: {}\nstderr: {}", stdout(output), stderr(output));
    stderr(output)
}

fn create_auth_method(agent: &TestAgent, name: &str, kind: &str, config: &Value, extra: &[&str]) -> Output {
    let config = config.to_string();
    let mut args = vec!["acl", "auth-method", "create", "-name", name, "-type", kind, "-config", "-"];
    args.extend(extra);
    agent.cli_with_stdin(&args, config.as_bytes())
}

fn create_binding_rule(agent: &TestAgent, args: &[&str]) -> String {
    let all: Vec<&str> = ["acl", "binding-rule", "create"].iter().chain(args).copied().collect();
    ok(&agent.cli(&all))
}

/// Runs `login` and returns the secret written to the sink file, or the error output.
fn login(agent: &TestAgent, bearer: &str, args: &[&str]) -> Result<String, String> {
    let dir = tempfile::tempdir().expect("a directory");
    let (bearer_file, sink) = (dir.path().join("bearer"), dir.path().join("deep/sink"));
    let sink_flag = format!("-token-sink-file={}", sink.display());
    let bearer_flag = format!("-bearer-token-file={}", bearer_file.display());
    let mut all = vec!["login", &sink_flag];
    if !bearer.is_empty() {
        std::fs::write(&bearer_file, format!("{bearer}\n")).expect("the file is written");
        all.push(&bearer_flag);
    }
    all.extend(args);
    let output = agent.cli(&all);
    if output.status.success() {
        assert_eq!(stdout(&output), "");
        Ok(std::fs::read_to_string(sink).expect("the sink is written"))
    } else {
        Err(fails(&output))
    }
}

fn read_self_token(agent: &TestAgent, secret: &str) -> Value {
    let response = agent.send_as(secret, "GET", "/v1/acl/token/self", "");
    assert_eq!(response.status, 200, "{}", response.text());
    response.json()
}

#[test]
fn jwt_login_creates_a_token_and_logout_deletes_it() {
    let agent = dev().acl().start();
    let signer = Signer::new();
    let config = json!({
        "JWTValidationPubKeys": [signer.pem()],
        "JWTSupportedAlgs": ["ES256"],
        "BoundIssuer": "ci",
        "BoundAudiences": ["consul"],
        "ClaimMappings": {"sub": "user"},
        "ListClaimMappings": {"groups": "groups"},
    });
    let created = ok(&create_auth_method(&agent, "ci", "jwt", &config, &["-max-token-ttl=10m", "-description=builds"]));
    let head = "Name:          ci\nType:          jwt\nDescription:   builds\nMaxTokenTTL:   10m0s\nConfig:\n{\n  \"BoundAudiences\": [\n    \"consul\"\n  ],\n";
    assert!(created.starts_with(head) && created.ends_with("}\n\n"), "{created}");
    ok(&agent.cli(&[
        "acl",
        "policy",
        "create",
        "-name=deploy",
        "-rules",
        r#"key_prefix "deploy/" { policy = "write" }"#,
    ]));
    let rule_output =
        create_binding_rule(&agent, &["-method=ci", "-bind-name=ci-${value.user}", "-selector=value.user != eve"]);
    let id = rule_output.lines().next().and_then(|line| line.strip_prefix("ID:           ")).expect("an id").to_owned();
    let expected = format!(
        "ID:           {id}\nAuthMethod:   ci\nDescription:  \nBindType:     service\nBindName:     ci-${{value.user}}\n\
         Selector:     value.user != eve\n\n"
    );
    assert_eq!(rule_output, expected);
    create_binding_rule(
        &agent,
        &["-method=ci", "-bind-type=policy", "-bind-name=deploy", "-selector=release in list.groups"],
    );
    create_binding_rule(&agent, &["-method=ci", "-bind-type=role", "-bind-name=no-such-role"]);

    let claims = |user: &str| json!({"iss": "ci", "aud": "consul", "sub": user, "groups": ["release"], "iat": now(), "exp": now() + 600});
    let secret = login(&agent, &signer.token(&claims("Bob")), &["-method=ci", "-meta=job=7"]).expect("logged in");
    let token = read_self_token(&agent, &secret);
    assert_eq!(token["Description"], r#"token created via login: {"job":"7"}"#);
    assert_eq!((&token["AuthMethod"], &token["Local"]), (&json!("ci"), &json!(true)));
    assert_eq!(token["ServiceIdentities"], json!([{"ServiceName": "ci-bob"}]));
    assert_eq!(token["Policies"][0]["Name"], "deploy");
    assert!(token["ExpirationTime"].is_string() && token.get("Roles").is_none(), "{token}");
    assert_eq!(agent.send_as(&secret, "PUT", "/v1/kv/deploy/a", "1").status, 200);
    assert_eq!(agent.send_as(&secret, "PUT", "/v1/kv/other", "1").status, 403);

    let logout = ["logout".to_owned(), format!("-token={secret}")];
    let logout: Vec<&str> = logout.iter().map(String::as_str).collect();
    assert_eq!(ok(&agent.cli(&logout)), "");
    let again = fails(&agent.cli(&logout));
    assert_eq!(again, "Error destroying token: Unexpected response code: 403 (ACL not found)\n");
    let other = agent.send("POST", "/v1/acl/logout", "");
    assert_eq!((other.status, other.text().as_str()), (403, "Permission denied: token wasn't created via login"));

    let fail = |bearer: &str, args: &[&str]| login(&agent, bearer, args).expect_err("rejected");
    let eve = json!({"iss": "ci", "aud": "consul", "sub": "eve", "iat": now(), "exp": now() + 600});
    let code = "Error logging in: Unexpected response code: ";
    assert_eq!(fail(&signer.token(&eve), &["-method=ci"]), format!("{code}403 (Permission denied)\n"));
    assert_eq!(fail("x.y.z", &["-method=no"]), format!("{code}403 (ACL not found: auth method \"no\" not found)\n"));
    let forged = fail(&Signer::new().token(&claims("Bob")), &["-method=ci"]);
    assert!(forged.starts_with(&format!("{code}500 (error verifying token: ")), "{forged}");
    assert_eq!(fail("", &["-method=ci"]), "Missing required '-bearer-token-file' flag\n");

    let orphaned = login(&agent, &signer.token(&claims("Bob")), &["-method=ci"]).expect("logged in");
    assert_eq!(
        ok(&agent.cli(&["acl", "auth-method", "delete", "-name=ci"])),
        "Auth method \"ci\" deleted successfully\n"
    );
    assert_eq!(
        agent.send_as(&orphaned, "GET", "/v1/acl/token/self", "").status,
        403,
        "the method's tokens are deleted with it"
    );
    assert_eq!(ok(&agent.cli(&["acl", "binding-rule", "list"])), "");
}

#[test]
fn jwt_keys_are_fetched_from_a_jwks_url() {
    let agent = dev().acl().start();
    let signer = Signer::new();
    let set = json!({"keys": [signer.jwk()]}).to_string();
    let url = serve(move |req| match req.line.as_str() {
        "GET /keys HTTP/1.1" => (200, set.clone()),
        _ => (404, String::new()),
    });
    let config = |path: &str| json!({"JWKSURL": format!("{url}{path}"), "JWTSupportedAlgs": ["ES256"], "ClaimMappings": {"sub": "user"}});
    let error = fails(&create_auth_method(&agent, "bad", "jwt", &config("/none"), &[]));
    let start = "Failed to create new auth method: Unexpected response code: 500 (Invalid Auth Method: error checking JWKSURL: GET ";
    assert!(error.starts_with(start), "{error}");
    ok(&create_auth_method(&agent, "set", "jwt", &config("/keys"), &["-token-locality=global"]));
    create_binding_rule(&agent, &["-method=set", "-bind-type=node", "-bind-name=${value.user}"]);
    let secret =
        login(&agent, &signer.token(&json!({"sub": "n1", "iat": now(), "exp": now() + 600})), &["-method=set"])
            .expect("logged in");
    let token = read_self_token(&agent, &secret);
    assert_eq!(token["NodeIdentities"], json!([{"NodeName": "n1", "Datacenter": "dc1"}]));
    assert_eq!((&token["Local"], token.get("ExpirationTime")), (&json!(false), None));
}

#[test]
fn kubernetes_login_uses_the_token_review_api() {
    const REVIEWER_JWT: &str = "eyJhbGciOiJFUzI1NiJ9.eyJpYXQiOjF9.b3du";
    let agent = dev().acl().start();
    let host = serve(|req| {
        if !req.headers.iter().any(|line| line.eq_ignore_ascii_case(&format!("authorization: Bearer {REVIEWER_JWT}"))) {
            return (403, r#"{"kind":"Status","message":"forbidden"}"#.to_owned());
        }
        let review: Value = serde_json::from_str(&req.body).unwrap_or_default();
        let reviewed = |status: Value| (201, json!({"kind": "TokenReview", "status": status}).to_string());
        let user = |name: &str| json!({"authenticated": true, "user": {"username": name, "uid": "u-1"}});
        match (req.line.as_str(), review["spec"]["token"].as_str().unwrap_or_default()) {
            ("POST /apis/authentication.k8s.io/v1/tokenreviews HTTP/1.1", token) => match token.rsplit('.').next() {
                Some("d2Vi") => reviewed(user("system:serviceaccount:default:web")),
                Some("b3Bz") => reviewed(user("system:serviceaccount:ops:deploy-bot")),
                Some("dXNlcg") => reviewed(user("system:node:a:b")),
                Some("cm9vdA") => reviewed(user("root")),
                _ => reviewed(json!({"authenticated": false})),
            },
            ("GET /api/v1/namespaces/default/serviceaccounts/web HTTP/1.1", _) => {
                (200, json!({"metadata": {"name": "web"}}).to_string())
            }
            ("GET /api/v1/namespaces/ops/serviceaccounts/deploy-bot HTTP/1.1", _) => {
                let annotations = json!({"consul.hashicorp.com/service-name": "deployer"});
                (200, json!({"metadata": {"annotations": annotations}}).to_string())
            }
            _ => (404, "{}".to_owned()),
        }
    });
    let key = rcgen::KeyPair::generate().expect("a key");
    let ca =
        rcgen::CertificateParams::new(Vec::new()).and_then(|params| params.self_signed(&key)).expect("a certificate");
    let ca = ca.pem();
    let created = agent.cli_with_stdin(
        &[
            "acl",
            "auth-method",
            "create",
            "-type=kubernetes",
            "-name=minikube",
            "-kubernetes-host",
            &host,
            "-kubernetes-ca-cert=-",
            "-kubernetes-service-account-jwt",
            REVIEWER_JWT,
        ],
        ca.as_bytes(),
    );
    assert!(ok(&created).contains("\"ServiceAccountJWT\": \""));
    create_binding_rule(
        &agent,
        &["-method=minikube", "-bind-name=k8s-${serviceaccount.name}", "-selector=serviceaccount.namespace==default"],
    );
    create_binding_rule(
        &agent,
        &[
            "-method=minikube",
            "-bind-type=templated-policy",
            "-bind-name=builtin/service",
            "-bind-vars=name=${serviceaccount.name}",
            "-selector=serviceaccount.namespace==ops",
        ],
    );
    let jwt = |name: &str| format!("eyJhbGciOiJFUzI1NiJ9.eyJpYXQiOjF9.{}", URL_SAFE_NO_PAD.encode(name));
    let web = read_self_token(&agent, &login(&agent, &jwt("web"), &["-method=minikube"]).expect("logged in"));
    assert_eq!(web["ServiceIdentities"], json!([{"ServiceName": "k8s-web"}]));
    let ops = read_self_token(&agent, &login(&agent, &jwt("ops"), &["-method=minikube"]).expect("logged in"));
    assert_eq!(ops["TemplatedPolicies"][0]["TemplateVariables"]["name"], "deployer");
    for (name, reason) in [
        ("unknown", "lookup failed: service account jwt not valid"),
        ("user", "lookup failed: username returned is not a service account"),
        ("root", "lookup failed: unexpected username format"),
    ] {
        let error = login(&agent, &jwt(name), &["-method=minikube"]).expect_err("rejected");
        assert_eq!(error, format!("Error logging in: Unexpected response code: 500 ({reason})\n"));
    }
}

#[test]
fn aws_iam_login_forwards_the_signed_request_to_sts() {
    let agent = dev().acl().start();
    let sts = serve(|req| {
        let signed = req.header("authorization");
        let is_expected_request = req.line.starts_with("POST / ")
            && req.body == "Action=GetCallerIdentity&Version=2011-06-15"
            && req.header("host") == "sts.eu-west-1.amazonaws.com"
            && signed.starts_with("AWS4-HMAC-SHA256 Credential=AKID/")
            && signed.contains(
                "/eu-west-1/sts/aws4_request, SignedHeaders=content-type;host;x-amz-date;x-consul-iam-serverid,",
            );
        if !is_expected_request {
            return (403, String::new());
        }
        let body = "<GetCallerIdentityResponse xmlns=\"https://sts.amazonaws.com/doc/2011-06-15/\"><GetCallerIdentityResult><Arn>arn:aws:sts::1234:assumed-role/Deployer/session</Arn><UserId>AROA:session</UserId><Account>1234</Account></GetCallerIdentityResult></GetCallerIdentityResponse>";
        (200, body.to_owned())
    });
    let config = |arn: &str| json!({"BoundIAMPrincipalARNs": [arn], "STSEndpoint": sts, "ServerIDHeaderValue": "srv"});
    ok(&create_auth_method(&agent, "aws", "aws-iam", &config("arn:aws:iam::1234:role/Deployer"), &[]));
    ok(&create_auth_method(&agent, "other", "aws-iam", &config("arn:aws:iam::1234:role/other"), &[]));
    for name in ["aws", "other"] {
        create_binding_rule(
            &agent,
            &["-method", name, "-bind-name=${entity_name}-${account_id}", "-selector=entity_id == AROA"],
        );
    }
    let aws = [
        "-aws-auto-bearer-token",
        "-aws-access-key-id=AKID",
        "-aws-secret-access-key=secret",
        "-aws-region=eu-west-1",
        "-aws-server-id-header-value=srv",
    ];
    let args_with = |name: &'static str| [&[name], &aws[..]].concat();
    let token = read_self_token(&agent, &login(&agent, "", &args_with("-method=aws")).expect("logged in"));
    assert_eq!(token["ServiceIdentities"], json!([{"ServiceName": "deployer-1234"}]));
    let error = login(&agent, "", &args_with("-method=other")).expect_err("rejected");
    assert_eq!(
        error,
        "Error logging in: Unexpected response code: 500 (IAM principal arn:aws:iam::1234:role/Deployer is not trusted)\n"
    );
    let error = login(&agent, "", &args_with("-method=aws")[..5]).expect_err("rejected");
    assert!(error.contains("missing header \"x-consul-iam-serverid\""), "{error}");
    let error = login(&agent, "x", &args_with("-method=aws")).expect_err("rejected");
    assert_eq!(error, "Cannot use '-bearer-token-file' flag with '-aws-auto-bearer-token'\n");
}

/// Starts a mock of AWS STS and the container and instance metadata services. A request signed with
/// access key `X` is treated as role `X`.
fn mock_aws() -> String {
    serve(|req| {
        let signer = req.header("authorization");
        let signer = signer.strip_prefix("AWS4-HMAC-SHA256 Credential=").and_then(|rest| rest.split('/').next());
        let session = req.header("x-amz-security-token");
        let keys = |id: &str| {
            json!({"Code": "Success", "AccessKeyId": id, "SecretAccessKey": "s3cret", "Token": "s3ssion"}).to_string()
        };
        let with_token = |name: &str| req.header(name) == "t0ken";
        match (req.line.as_str(), signer) {
            ("POST / HTTP/1.1", Some(role)) if session == "s3ssion" || role == "LASTING" => {
                let caller = format!(
                    "<GetCallerIdentityResponse xmlns=\"x\"><GetCallerIdentityResult><Arn>arn:aws:sts::1234:assumed-role/{role}/s</Arn>\
                     <UserId>AROA:s</UserId><Account>1234</Account></GetCallerIdentityResult></GetCallerIdentityResponse>"
                );
                (200, caller)
            }
            ("POST / HTTP/1.1", None) if req.body.contains("&WebIdentityToken=t0ken") => {
                let role = "<R><Credentials><AccessKeyId>WEB</AccessKeyId><SecretAccessKey>s3cret</SecretAccessKey>\
                            <SessionToken>s3ssion</SessionToken></Credentials></R>";
                (200, role.to_owned())
            }
            ("GET /container HTTP/1.1", _) if with_token("authorization") => (200, keys("CONTAINER")),
            ("PUT /latest/api/token HTTP/1.1", _) => (200, "t0ken".to_owned()),
            ("GET /latest/meta-data/iam/security-credentials/ HTTP/1.1", _)
                if with_token("x-aws-ec2-metadata-token") =>
            {
                (200, "my-role".to_owned())
            }
            ("GET /latest/meta-data/iam/security-credentials/my-role HTTP/1.1", _)
                if with_token("x-aws-ec2-metadata-token") =>
            {
                (200, keys("INSTANCE"))
            }
            _ => (403, String::new()),
        }
    })
}

#[test]
fn aws_credentials_follow_the_default_provider_chain() {
    let agent = dev().acl().start();
    let aws = mock_aws();
    let home = tempfile::tempdir().expect("a directory");
    let path = |name: &str| home.path().join(name).display().to_string();
    std::fs::create_dir(path(".aws")).expect("a directory");
    std::fs::write(path("token"), "t0ken").expect("written");
    let file = "[work]\naws_access_key_id = LASTING\naws_secret_access_key = s3cret\n";
    std::fs::write(path(".aws/credentials"), file).expect("written");
    std::fs::write(path(".aws/config"), "[default]\nregion = eu-west-1\n").expect("written");
    let roles =
        ["ENVIRONMENT", "WEB", "LASTING", "CONTAINER", "INSTANCE"].map(|role| format!("arn:aws:iam::1234:role/{role}"));
    ok(&create_auth_method(
        &agent,
        "aws",
        "aws-iam",
        &json!({"BoundIAMPrincipalARNs": roles, "STSEndpoint": aws}),
        &[],
    ));
    create_binding_rule(&agent, &["-method=aws", "-bind-name=${entity_name}"]);

    let (token, container) = (path("token"), format!("{aws}/container"));
    let enable_metadata = ("AWS_EC2_METADATA_DISABLED", "false");
    let endpoint = ("AWS_EC2_METADATA_SERVICE_ENDPOINT", aws.as_str());
    // (environment variables, expected service identity)
    let cases: [(&[(&str, &str)], &str); 5] = [
        (
            &[
                ("AWS_ACCESS_KEY_ID", "ENVIRONMENT"),
                ("AWS_SECRET_ACCESS_KEY", "s3cret"),
                ("AWS_SESSION_TOKEN", "s3ssion"),
                enable_metadata,
                endpoint,
            ],
            "environment",
        ),
        (
            &[
                ("AWS_WEB_IDENTITY_TOKEN_FILE", &token),
                ("AWS_ROLE_ARN", "arn:aws:iam::1234:role/WEB"),
                enable_metadata,
                endpoint,
            ],
            "web",
        ),
        (&[("AWS_PROFILE", "work"), enable_metadata, endpoint], "lasting"),
        (
            &[
                ("AWS_CONTAINER_CREDENTIALS_FULL_URI", &container),
                ("AWS_CONTAINER_AUTHORIZATION_TOKEN_FILE", &token),
                enable_metadata,
                endpoint,
            ],
            "container",
        ),
        (&[enable_metadata, endpoint], "instance"),
    ];
    let (address, home_path, sink) = (agent.http_address(), path(""), path("sink"));
    let (sink_flag, endpoint_flag) = (format!("-token-sink-file={sink}"), format!("-aws-sts-endpoint={aws}"));
    let args = ["login", "-method=aws", "-aws-auto-bearer-token", &sink_flag, &endpoint_flag];
    let run = |environment: &[(&str, &str)]| {
        let base_environment = [("CONSUL_HTTP_ADDR", address.as_str()), ("HOME", home_path.as_str())];
        let environment: Vec<(&str, &str)> = environment.iter().copied().chain(base_environment).collect();
        run_cli(BINARY, &args, &environment, b"")
    };
    for (environment, service) in cases {
        assert_eq!(ok(&run(environment)), "");
        let secret = std::fs::read_to_string(&sink).expect("the sink is written");
        assert_eq!(read_self_token(&agent, &secret)["ServiceIdentities"], json!([{"ServiceName": service}]));
    }
    let error = fails(&run(&[]));
    assert!(error.starts_with("no AWS credentials\n  flags: "), "{error}");
    assert!(error.ends_with("  instance metadata: switched off by AWS_EC2_METADATA_DISABLED\n"), "{error}");
    let error = fails(&run(&[("AWS_CONTAINER_CREDENTIALS_FULL_URI", &container), enable_metadata, endpoint]));
    assert_eq!(error, "AWS credentials of the container: the endpoint returned 403\n");
    let args = ["login", "-method=aws", "-aws-auto-bearer-token", &sink_flag, "-aws-session-token=s3ssion"];
    assert_eq!(fails(&agent.cli(&args)), "Missing '-aws-access-key-id' and '-aws-secret-access-key' flags\n");
}
