//! `RabbitMQ` names its data directory after the host name, so a container with a new host name would start without its messages.

use serde::Deserialize;
use serde::de::DeserializeOwned;
use serde_json::{Value, json};

use super::{ENTRYPOINT, Image, curl, curl_json};
use crate::deployments::boot;
use crate::deployments::project::{Project, container_of, inspect};
use crate::host::Host as _;
use crate::machines::{Machine, Network, TIMEOUT};
use crate::wait::until_ok;

const RABBITMQ: Image = Image {
    name: "rabbitmq",
    tag: "3-management",
    metadata: &[ENTRYPOINT, "ENV LANG=C.UTF-8", "VOLUME /var/lib/rabbitmq", "EXPOSE 5672 15672"],
};
const LOGIN: &str = "-ushop:secret";
const MESSAGES_PER_STEP: usize = 5;

#[test]
fn persistent_messages_survive_an_update_and_a_reboot() {
    let network = Network::new(143);
    let machines = boot(&network, [1]);
    let ([machine], project) = (&machines, Project::new(&machines));
    RABBITMQ.import(machine);
    project.form_cluster();
    project.deploy(&compose("1g"));
    let mut queue = Queue::declare(machine);
    queue.check_and_publish("the first deployment");

    let container_id = || inspect(machine, &container_of(&project.replicas("rabbitmq")[0]), "Id");
    let first = container_id();
    project.deploy(&compose("2g"));
    assert_ne!(container_id(), first, "the update replaces the container");
    queue.check_and_publish("an update");

    machine.reboot();
    queue.check_and_publish("a reboot");
    project.until_state("rabbitmq", "healthy");
}

fn compose(memory: &str) -> String {
    format!(
        "name: broker
services:
  rabbitmq:
    image: localhost/rabbitmq:3-management
    restart: unless-stopped
    mem_limit: {memory}
    environment:
      RABBITMQ_DEFAULT_USER: shop
      RABBITMQ_DEFAULT_PASS: secret
    ports: ['5672:5672', '15672:15672']
    volumes: ['data:/var/lib/rabbitmq']
    healthcheck: {{test: rabbitmq-diagnostics -q check_running, interval: 10s, timeout: 1m, start_period: 4m}}
volumes:
  data:
"
    )
}

#[derive(Deserialize)]
struct Confirmation {
    routed: bool,
}

#[derive(Deserialize)]
struct Message {
    payload: String,
}

/// The durable queue `orders`, which the test uses through the published port of the management API.
struct Queue {
    api: String,
    confirmed: Vec<String>,
}

impl Queue {
    fn declare(machine: &Machine) -> Self {
        let api = format!("http://{}:15672/api", machine.address);
        let url = format!("{api}/queues/%2F/orders");
        until_ok(TIMEOUT, || curl(&[LOGIN, "-XPUT", "--json", r#"{"durable": true}"#, &url]));
        Self { api, confirmed: Vec::new() }
    }

    /// Waits until the broker responds, asserts that the queue has all confirmed messages, and publishes more.
    #[track_caller]
    fn check_and_publish(&mut self, event: &str) {
        let peek = json!({"count": 1000, "ackmode": "ack_requeue_true", "encoding": "auto"});
        let messages: Vec<Message> = until_ok(TIMEOUT, || self.post("queues/%2F/orders/get", &peek));
        let payloads: Vec<String> = messages.into_iter().map(|message| message.payload).collect();
        assert_eq!(payloads, self.confirmed, "the messages after {event}");

        for number in 1..=MESSAGES_PER_STEP {
            let payload = format!("order {number} after {event}");
            let persistent = json!({"delivery_mode": 2});
            let message = json!({
                "routing_key": "orders", "properties": persistent, "payload": payload, "payload_encoding": "string"
            });
            let confirmation: Confirmation =
                self.post("exchanges/%2F/amq.default/publish", &message).unwrap();
            assert!(confirmation.routed, "{payload}");
            self.confirmed.push(payload);
        }
    }

    fn post<T: DeserializeOwned>(&self, path: &str, body: &Value) -> Result<T, String> {
        curl_json(&[LOGIN, "--json", &body.to_string(), &format!("{}/{path}", self.api)])
    }
}
