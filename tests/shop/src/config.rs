//! Parses the command line and environment into the shop's configuration.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::time::Duration;

/// The usage text, printed for invalid arguments.
pub(crate) const USAGE: &str = "\
usage: shop SERVICE [FLAG VALUE]…

  SERVICE         user, cart, payment, order or front
  --listen A:P    address to listen on (LISTEN; 0.0.0.0:8080)
  --user H:P      addresses of the other services (USER_ADDR, CART_ADDR, PAYMENT_ADDR, ORDER_ADDR);
  --cart H:P      `order` calls user, cart and payment, `front` shows all four
  --payment H:P
  --order H:P
  --ready-after S /readyz fails for the first S seconds (READY_AFTER)
  --fail-after S  /healthz fails after S seconds (FAIL_AFTER)

SHOP_VERSION sets the version reported in each response.";

/// Which of the five services this process is.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Role {
    /// Serves customer records.
    User,
    /// Keeps each customer's cart, in memory.
    Cart,
    /// Accepts payments and returns receipts.
    Payment,
    /// Turns a cart into an order by calling the user, cart and payment services.
    Order,
    /// The frontend, which shows the state of the other four services.
    Front,
}

impl Role {
    const ALL: [Self; 5] = [Self::User, Self::Cart, Self::Payment, Self::Order, Self::Front];

    /// The service's name on the command line and in its responses.
    pub(crate) const fn name(self) -> &'static str {
        match self {
            Self::User => "user",
            Self::Cart => "cart",
            Self::Payment => "payment",
            Self::Order => "order",
            Self::Front => "front",
        }
    }
}

/// The configuration, fixed at startup.
#[derive(Debug, PartialEq, Eq)]
pub(crate) struct Config {
    pub(crate) role: Role,
    pub(crate) listen: SocketAddr,
    /// `host:port` of each other service that was configured.
    pub(crate) neighbours: BTreeMap<Role, String>,
    /// `/readyz` fails until this long after startup.
    pub(crate) ready_after: Duration,
    /// `/healthz` fails from this long after startup.
    pub(crate) fail_after: Option<Duration>,
    /// The pod name if known, otherwise the hostname.
    pub(crate) instance: String,
    pub(crate) version: String,
}

impl Config {
    /// Parses the flags, falling back to environment variables.
    ///
    /// # Errors
    /// A message that names the invalid argument.
    pub(crate) fn parse(
        args: impl IntoIterator<Item = String>,
        env: impl Fn(&str) -> Option<String>,
    ) -> Result<Self, String> {
        let mut args = args.into_iter();
        let name = args.next().ok_or("missing service name")?;
        let role = Role::ALL
            .into_iter()
            .find(|role| role.name() == name)
            .ok_or_else(|| format!("unknown service `{name}`"))?;
        let mut flags = flags(args)?;
        let mut setting = |flag: &str, variable: &str| flags.remove(flag).or_else(|| env(variable));

        let listen = setting("--listen", "LISTEN").unwrap_or_else(|| "0.0.0.0:8080".to_owned());
        let ready_after = setting("--ready-after", "READY_AFTER");
        let fail_after = setting("--fail-after", "FAIL_AFTER");
        let neighbours = Role::ALL
            .into_iter()
            .filter(|role| *role != Role::Front)
            .filter_map(|role| {
                let name = role.name();
                let variable = format!("{}_ADDR", name.to_uppercase());
                setting(&format!("--{name}"), &variable).map(|address| (role, address))
            })
            .collect();
        if let Some(flag) = flags.keys().next() {
            return Err(format!("unknown flag `{flag}`"));
        }
        Ok(Self {
            role,
            listen: listen
                .parse()
                .map_err(|_| format!("--listen {listen}: not an address:port"))?,
            neighbours,
            ready_after: seconds("--ready-after", ready_after)?.unwrap_or_default(),
            fail_after: seconds("--fail-after", fail_after)?,
            instance: env("POD_NAME").or_else(|| env("HOSTNAME")).unwrap_or_default(),
            version: env("SHOP_VERSION").unwrap_or_else(|| "dev".to_owned()),
        })
    }
}

/// Parses `--name value` pairs.
fn flags(mut args: impl Iterator<Item = String>) -> Result<BTreeMap<String, String>, String> {
    let mut flags = BTreeMap::new();
    while let Some(flag) = args.next() {
        let value = args.next().ok_or_else(|| format!("{flag}: missing value"))?;
        flags.insert(flag, value);
    }
    Ok(flags)
}

fn seconds(flag: &str, value: Option<String>) -> Result<Option<Duration>, String> {
    let Some(text) = value else { return Ok(None) };
    let seconds = text.parse().map_err(|_| format!("{flag} {text}: not a number of seconds"))?;
    Ok(Some(Duration::from_secs(seconds)))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn parse(line: &str, env: &[(&str, &str)]) -> Result<Config, String> {
        let lookup = |name: &str| {
            env.iter().find(|(key, _)| *key == name).map(|(_, value)| (*value).to_owned())
        };
        Config::parse(line.split_whitespace().map(str::to_owned), lookup)
    }

    #[test]
    fn flags_win_over_the_environment() {
        let env = [("LISTEN", "127.0.0.1:1"), ("CART_ADDR", "cart:80"), ("SHOP_VERSION", "v2")];
        let config = parse("order --listen 127.0.0.1:9 --user u:80", &env).unwrap_or_else(|why| {
            panic!("{why}");
        });
        assert_eq!(config.listen.port(), 9);
        assert_eq!(config.version, "v2");
        let neighbours: Vec<_> =
            config.neighbours.iter().map(|(role, at)| (*role, &**at)).collect();
        assert_eq!(neighbours, [(Role::User, "u:80"), (Role::Cart, "cart:80")]);
    }

    #[test]
    fn invalid_settings_are_named() {
        let cases = [
            ("", "missing service name"),
            ("shipping", "unknown service `shipping`"),
            ("user --listen", "--listen: missing value"),
            ("user --listen here", "--listen here: not an address:port"),
            ("user --fail-after soon", "--fail-after soon: not a number of seconds"),
            ("user --colour red", "unknown flag `--colour`"),
        ];
        for (line, expected) in cases {
            assert_eq!(parse(line, &[]), Err(expected.to_owned()), "shop {line}");
        }
    }
}
