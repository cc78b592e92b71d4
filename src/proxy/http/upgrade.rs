//! WebSocket tunnels. No other protocol is tunneled, because it could carry unchecked requests.

use crate::connection::{Downstream, until_denied};
use crate::http::exchange::ResponseLog;
use crate::http::reply::RequestGuard;
use crate::jwt_authn::JwtResults;
use crate::stream::Stream;
use crate::tunnel::{ByteCounts, copy_bidirectional};
use hyper::upgrade::OnUpgrade;

/// Tunnels bytes once both sides have upgraded, for as long as the rules allow the original
/// request.
pub fn start(
    mut downstream: Downstream,
    client: OnUpgrade,
    server: OnUpgrade,
    guard: RequestGuard,
    mut log: ResponseLog,
) {
    tokio::spawn(async move {
        let _guard = guard;
        let Ok((client, server)) = tokio::try_join!(client, server) else { return };
        let (mut client, mut server) = (Stream::upgraded(client), Stream::upgraded(server));
        let (mut counts, exchange) = (ByteCounts::default(), log.exchange.clone());
        let jwts = exchange.jwts.get_or_init(JwtResults::default);
        tokio::select! {
            ended = copy_bidirectional(&mut client, &mut server, &mut counts) => {
                if ended.is_ok() {
                    log.complete();
                }
            }
            () = until_denied(&mut downstream, |authorizer, caller| authorizer.request(caller, &exchange.head, jwts)) => {}
        }
        log.add_bytes(counts.sent);
    });
}
