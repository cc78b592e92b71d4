//! WebSocket tunnels. No other protocol is tunneled, because it could carry unchecked requests.

use crate::connection::{Visit, until_denied};
use crate::http::exchange::Log;
use crate::http::reply::Held;
use crate::stream::Stream;
use crate::tokens::Shown;
use crate::tunnel::{Amounts, join};
use hyper::upgrade::OnUpgrade;

/// Tunnels bytes once both sides have upgraded, for as long as the rules allow the original
/// request.
pub fn start(mut visit: Visit, client: OnUpgrade, server: OnUpgrade, held: Held, mut log: Log) {
    tokio::spawn(async move {
        let _held = held;
        let Ok((client, server)) = tokio::try_join!(client, server) else { return };
        let (mut client, mut server) = (Stream::upgraded(client), Stream::upgraded(server));
        let (mut amounts, exchange) = (Amounts::default(), log.exchange.clone());
        let shown = exchange.shown.get_or_init(Shown::default);
        tokio::select! {
            ended = join(&mut client, &mut server, &mut amounts) => {
                if ended.is_ok() {
                    log.complete();
                }
            }
            () = until_denied(&mut visit, |gate, caller| gate.request(caller, &exchange.head, shown)) => {}
        }
        log.pass(amounts.sent);
    });
}
