//! The request handlers of the five services. They use sockets only to call each other.

use std::collections::BTreeMap;
use std::sync::{Mutex, MutexGuard, PoisonError};

use crate::config::{Config, Role};
use crate::http::{self, Request, Response};
use crate::json::{self, Object};

const CUSTOMERS: [&str; 3] = ["ann", "bob", "eve"];
/// Maximum number of carts, items per cart and stored orders, to limit memory. The oldest order is dropped first.
const KEPT_MAX: usize = 100;
/// The price of every item; the demo is about infrastructure, not pricing.
const PRICE_CENTS: usize = 250;

/// One service's in-memory state, which is lost when its container exits.
pub(crate) struct Service {
    config: Config,
    carts: Mutex<BTreeMap<String, Vec<String>>>,
    orders: Mutex<Vec<String>>,
}

impl Service {
    /// Creates a service with no carts or orders.
    pub(crate) fn new(config: Config) -> Self {
        Self { config, carts: Mutex::default(), orders: Mutex::default() }
    }

    /// The service's configuration.
    pub(crate) fn config(&self) -> &Config {
        &self.config
    }

    /// Handles every request except the probes and `/crash`.
    pub(crate) fn answer(&self, request: &Request) -> Response {
        let parts: Vec<&str> = request.path.split('/').filter(|part| !part.is_empty()).collect();
        match (self.config.role, &*request.method, parts.as_slice()) {
            (_, "GET", ["version"]) => ok(self.base_response()),
            (Role::User, "GET", ["users"]) => {
                ok(self.base_response().raw("users", &json::array(CUSTOMERS)))
            }
            (Role::User, "GET", ["users", name]) => self.user(name),
            (Role::Cart, "GET", ["cart", user]) => ok(self.cart(user)),
            (Role::Cart, "POST", ["cart", user]) => self.fill(user, request.param("item")),
            (Role::Cart, "DELETE", ["cart", user]) => {
                locked(&self.carts).remove(*user);
                ok(self.cart(user))
            }
            (Role::Payment, "GET", ["pay"]) => ok(self.base_response().text("takes", "any coin")),
            (Role::Payment, "POST", ["pay", user]) => self.pay(user, request.param("cents")),
            (Role::Order, "GET", ["orders"]) => {
                let orders = locked(&self.orders).join(",");
                ok(self.base_response().raw("orders", &format!("[{orders}]")))
            }
            (Role::Order, "POST", ["orders", user]) => {
                self.order(user).unwrap_or_else(|failed| failed)
            }
            (Role::Front, "GET", []) => ok(self.front()),
            (role, ..) => failure(404, &format!("{} has no {}", role.name(), request.path)),
        }
    }

    /// Starts a response with the fields that identify this service, version and instance.
    fn base_response(&self) -> Object {
        Object::default()
            .text("service", self.config.role.name())
            .text("version", &self.config.version)
            .text("instance", &self.config.instance)
    }

    fn user(&self, name: &str) -> Response {
        if !CUSTOMERS.contains(&name) {
            return failure(404, &format!("{name} is not a customer"));
        }
        ok(self.base_response().text("user", name))
    }

    fn cart(&self, user: &str) -> Object {
        let carts = locked(&self.carts);
        let items = carts.get(user).map(Vec::as_slice).unwrap_or_default();
        let cents = (items.len() * PRICE_CENTS).to_string();
        let items = json::array(items.iter().map(String::as_str));
        self.base_response().text("user", user).raw("items", &items).raw("cents", &cents)
    }

    fn fill(&self, user: &str, item: Option<&str>) -> Response {
        let Some(item) = item else {
            return failure(404, "missing query parameter ?item=");
        };
        {
            let mut carts = locked(&self.carts);
            if carts.len() >= KEPT_MAX && !carts.contains_key(user) {
                return failure(503, "too many carts");
            }
            let items = carts.entry(user.to_owned()).or_default();
            if items.len() >= KEPT_MAX {
                return failure(503, "the cart is full");
            }
            items.push(item.to_owned());
        }
        respond(201, self.cart(user))
    }

    fn pay(&self, user: &str, cents: Option<&str>) -> Response {
        let Some(cents) = cents.and_then(|text| text.parse::<u64>().ok()) else {
            return failure(404, "missing or invalid query parameter ?cents=");
        };
        let receipt = self.base_response().text("user", user);
        respond(201, receipt.raw("paid", &cents.to_string()))
    }

    /// Places an order by calling the user, cart and payment services in turn. The first failure becomes the response.
    fn order(&self, user: &str) -> Result<Response, Response> {
        let customer = self.call_service(Role::User, "GET", &format!("/users/{user}"))?;
        let cart = self.call_service(Role::Cart, "GET", &format!("/cart/{user}"))?;
        let cents = number(&cart, "cents").unwrap_or_default();
        let paid =
            self.call_service(Role::Payment, "POST", &format!("/pay/{user}?cents={cents}"))?;
        let order = self
            .base_response()
            .raw(Role::User.name(), &customer)
            .raw(Role::Cart.name(), &cart)
            .raw(Role::Payment.name(), &paid);
        let response = respond(201, order);
        let mut orders = locked(&self.orders);
        if orders.len() >= KEPT_MAX {
            orders.remove(0);
        }
        orders.push(response.body.clone());
        Ok(response)
    }

    /// Calls another service. Returns the body on success, or the error response for our own client.
    fn call_service(&self, role: Role, method: &str, target: &str) -> Result<String, Response> {
        let name = role.name();
        let Some(address) = self.config.neighbours.get(&role) else {
            let why = format!("no address is configured for {name} (--{name} H:P)");
            return Err(failure(502, &why));
        };
        match http::call(address, method, target) {
            Ok(answer) if answer.status < 300 => Ok(answer.body),
            Ok(answer) => Err(answer),
            Err(err) => Err(failure(502, &format!("cannot call {name} at {address}: {err}"))),
        }
    }

    /// The front page: each configured service's version, or the error from calling it.
    fn front(&self) -> Object {
        let mut page = self.base_response();
        for role in self.config.neighbours.keys() {
            let answer = self.call_service(*role, "GET", "/version");
            page = page.raw(role.name(), &answer.unwrap_or_else(|failed| failed.body));
        }
        page
    }
}

/// Extracts a numeric field from another service's flat JSON response.
fn number(json: &str, name: &str) -> Option<u64> {
    let (_, rest) = json.split_once(&format!("\"{name}\":"))?;
    rest.split(|c: char| !c.is_ascii_digit()).next()?.parse().ok()
}

fn respond(status: u16, object: Object) -> Response {
    let body = object.done();
    Response { status, body }
}

fn ok(object: Object) -> Response {
    respond(200, object)
}

pub(crate) fn failure(status: u16, why: &str) -> Response {
    respond(status, Object::default().text("error", why))
}

/// Locks a mutex and ignores poisoning. Each critical section makes a single change, so a panic cannot leave partial
/// state.
fn locked<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn service(line: &str) -> Service {
        let args = line.split_whitespace().map(str::to_owned);
        Service::new(Config::parse(args, |_| None).unwrap_or_else(|why| panic!("{why}")))
    }

    fn call_service(service: &Service, line: &str) -> (u16, String) {
        let (method, target) = line.split_once(' ').unwrap_or_default();
        let (path, query) = target.split_once('?').unwrap_or((target, ""));
        let [method, path, query] = [method, path, query].map(str::to_owned);
        let response = service.answer(&Request { method, path, query });
        (response.status, response.body)
    }

    #[test]
    fn each_service_answers_its_own_paths_only() {
        let cases = [
            ("user", "GET /users/ann", 200, r#""user":"ann""#),
            ("user", "GET /users/joe", 404, "joe is not a customer"),
            ("user", "GET /cart/ann", 404, "user has no /cart/ann"),
            ("cart", "GET /cart/ann", 200, r#""items":[],"cents":0"#),
            ("cart", "POST /cart/ann?item=tea", 201, r#""items":["tea"],"cents":250"#),
            ("payment", "POST /pay/ann?cents=5", 201, r#""paid":5"#),
            ("payment", "POST /pay/ann?cents=all", 404, "cents"),
            ("order", "GET /orders", 200, r#""orders":[]"#),
            ("order", "POST /orders/ann", 502, "no address is configured for user"),
            ("order --user 127.0.0.1:1", "POST /orders/ann", 502, "user at 127.0.0.1:1"),
            ("front", "GET /", 200, r#""service":"front""#),
            ("front --cart 127.0.0.1:1", "GET /", 200, r#""cart":{"error":"#),
        ];
        for (line, request, status, part) in cases {
            let (found, body) = call_service(&service(line), request);
            assert_eq!(found, status, "{line}: {request}: {body}");
            assert!(body.contains(part), "{line}: {request}: {body}");
        }
    }

    #[test]
    fn a_cart_is_bounded() {
        let cart = service("cart");
        for _ in 0..KEPT_MAX {
            assert_eq!(call_service(&cart, "POST /cart/ann?item=tea").0, 201);
        }
        assert_eq!(call_service(&cart, "POST /cart/ann?item=tea").0, 503);
        assert_eq!(call_service(&cart, "DELETE /cart/ann").0, 200);
        assert_eq!(call_service(&cart, "POST /cart/ann?item=tea").0, 201);
    }
}
