use rustls::ServerConfig;
use tempfile::NamedTempFile;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::TcpListener;
use tokio_rustls::TlsAcceptor;

use super::*;

fn client(url: &str, ca_file: Option<&Path>) -> Result<AdminClient, String> {
    Ok(AdminClient::from_flags(&[url.parse()?], None, ca_file)?.remove(0))
}

/// A certificate for `localhost`, and the file that makes a client trust it.
fn certificate() -> (TlsAcceptor, NamedTempFile) {
    let pair = rcgen::generate_simple_self_signed(["localhost".to_owned()]).unwrap();
    let file = NamedTempFile::new().unwrap();
    std::fs::write(&file, pair.cert.pem()).unwrap();
    let key = pair.signing_key.serialize_der().try_into().unwrap();
    #[allow(deprecated)] // Since rustls 0.23.48. client-core/Cargo.toml explains the choice of `ring`.
    let config = ServerConfig::builder().with_no_client_auth().with_single_cert(vec![pair.cert.into()], key);
    (Arc::new(config.unwrap()).into(), file)
}

/// Responds with `head` and the request as a chunked body, and leaves the connection open. Returns the port.
async fn echo_server(head: &'static str, tls: Option<TlsAcceptor>) -> u16 {
    async fn echo(mut stream: impl AsyncRead + AsyncWrite + Unpin, head: &str) -> std::io::Result<usize> {
        let mut request = Vec::with_capacity(4096);
        stream.read_buf(&mut request).await?;
        let body = String::from_utf8_lossy(&request);
        let chunks = format!("{:x}\r\n{body}\r\n0\r\n\r\n", body.len());
        let response = format!("HTTP/1.1 {head}\r\ntransfer-encoding: chunked\r\n\r\n{chunks}");
        stream.write_all(response.as_bytes()).await?;
        stream.read_to_end(&mut request).await
    }
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let port = listener.local_addr().unwrap().port();
    tokio::spawn(async move {
        while let Ok((stream, _)) = listener.accept().await {
            // Some clients abort, as their tests expect.
            let _ = match &tls {
                Some(tls) => async { echo(tls.accept(stream).await?, head).await }.await,
                None => echo(stream, head).await,
            };
        }
    });
    port
}

#[tokio::test]
async fn host_name_of_a_server_is_sent_as_an_address() {
    let client = client(&format!("localhost:{}", echo_server("200 OK", None).await), None).unwrap();
    let request = client.request("GET", "/locks").await.unwrap();
    let host = request.lines().find_map(|line| line.strip_prefix("host: ")).unwrap();
    assert!(host.parse::<SocketAddr>().is_ok(), "{request}");
}

#[tokio::test]
async fn https_proxy_receives_its_name_the_path_prefix_and_the_secret() {
    let (tls, ca) = certificate();
    let host = format!("localhost:{}", echo_server("200 OK", Some(tls)).await);
    let mut client = client(&format!("https://{host}/a/"), Some(ca.path())).unwrap();
    client.secret = Some(AdminSecret::new(b"secret"));
    let request = client.request("POST", "/transfer?to=b").await.unwrap();
    for part in
        ["POST /a/transfer?to=b ", &host, "authorization: Basic b3BlcmF0b3I6c2VjcmV0", OPERATOR_HEADER]
    {
        assert!(request.contains(part), "{part} is missing in {request}");
    }
}

#[tokio::test]
async fn tls_failures_name_their_cause() {
    let ((tls, ca), (_, other_ca), empty) = (certificate(), certificate(), NamedTempFile::new().unwrap());
    let (secure, plain) = (echo_server("200 OK", Some(tls)).await, echo_server("200 OK", None).await);
    for (url, ca, cause) in [
        (format!("https://localhost:{secure}"), Some(&other_ca), "not signed by a trusted CA"),
        // The wording depends on the system's verifier.
        (format!("https://localhost:{secure}"), None, "certificate"),
        (format!("https://127.0.0.1:{secure}"), Some(&ca), "not valid for name"),
        (format!("https://localhost:{secure}"), Some(&empty), empty.path().to_str().unwrap()),
        (format!("https://localhost:{plain}"), Some(&ca), "does not use TLS"),
        (format!("localhost:{secure}"), None, "no HTTP response"),
        (format!("localhost:{plain}"), Some(&ca), "not an https:// URL"),
    ] {
        let error = match client(&url, ca.map(NamedTempFile::path)) {
            Ok(client) => client.reach().await.unwrap_err().to_string(),
            Err(error) => error,
        };
        assert!(error.contains(cause), "{url}: {error}");
    }
}

#[tokio::test]
async fn errors_of_a_proxy_are_not_attributed_to_the_server() {
    for (head, is_reachable, is_from_server) in [
        ("404 Not Found\r\ncontent-type: text/plain", true, true),
        ("401 Unauthorized\r\ncontent-type: text/html", true, true),
        ("404 Not Found\r\ncontent-type: text/html", true, false),
        ("302 Found\r\nlocation: /login", false, false),
        ("502 Bad Gateway", false, false),
        ("503 Service Unavailable\r\ncontent-type: text/html", false, false),
        ("504 Gateway Timeout", false, false),
    ] {
        let client = client(&format!("http://127.0.0.1:{}", echo_server(head, None).await), None).unwrap();
        assert_eq!(client.reach().await.is_ok(), is_reachable, "{head}");
        let error = client.request("GET", "/locks/k").await.unwrap_err();
        assert_eq!(matches!(error, AdminError::Refused { .. }), is_from_server, "{head}");
    }
}

#[test]
fn credential_files_have_a_size_limit() {
    let file = NamedTempFile::new().unwrap();
    file.as_file().set_len(17 << 20).unwrap();
    for error in [
        AdminSecret::read(file.path()).unwrap_err(),
        tls::config(Some(file.path())).unwrap_err(),
        pinned::config(file.path()).unwrap_err().to_string(),
    ] {
        assert!(error.contains("larger than"), "{error}");
    }
}
