//! Writes events to Redis: a hash with each object's latest event (`namespace`), or a list of all
//! events (`access`).

use async_trait::async_trait;
use minikv_model::object::s3_event::EventName;
use minikv_service::outbound::broker::{
    BrokerConnection, BrokerError, BrokerTarget, Delivery, EventMessage,
};
use redis::aio::MultiplexedConnection;
use redis::{AsyncConnectionConfig, Cmd, RedisConnectionInfo};
use serde_json::json;

use crate::{Connected, SocketTask};

struct Redis {
    connection: MultiplexedConnection,
    key: String,
    is_list: bool,
    _socket: SocketTask,
}

pub async fn connect(target: &BrokerTarget) -> Connected {
    let settings = &target.settings;
    let mut login = RedisConnectionInfo::default().set_skip_set_lib_name();
    if let Some(database) = &settings.path {
        login = login.set_db(database.parse()?);
    }
    if let Some(username) = settings.get("username") {
        login = login.set_username(username);
    }
    if let Some(password) = settings.get("password") {
        login = login.set_password(password);
    }
    let config = AsyncConnectionConfig::new().set_response_timeout(None);
    let stream = target.open().await?;
    let (connection, driver) =
        MultiplexedConnection::new_with_config(&login, stream, config).await?;
    Ok(Box::new(Redis {
        connection,
        key: settings.value("key").to_owned(),
        is_list: settings.value("format") == "access",
        _socket: SocketTask::spawn(driver),
    }))
}

impl Redis {
    fn command(&self, message: &EventMessage) -> Cmd {
        let (records, field) = (&message.records, message.key.clone());
        let (name, arguments) = match records.first() {
            // A test checks the key's type, and leaves no entry that a reader would take for an object.
            None if self.is_list => ("LLEN", vec![]),
            None => ("HLEN", vec![]),
            Some(record) if self.is_list => {
                let entry = json!([{ "Event": records, "EventTime": record["eventTime"] }]);
                ("RPUSH", vec![entry.to_string()])
            }
            Some(_) if message.event == EventName::Delete.as_str() => ("HDEL", vec![field]),
            Some(_) => (
                "HSET",
                vec![field, json!({ "Records": records }).to_string()],
            ),
        };
        let mut command = redis::cmd(name);
        command.arg(&self.key).arg(arguments);
        command
    }
}

#[async_trait]
impl BrokerConnection for Redis {
    async fn publish(&self, message: &EventMessage) -> Result<Delivery, BrokerError> {
        let mut connection = self.connection.clone();
        self.command(message)
            .query_async::<i64>(&mut connection)
            .await?;
        Ok(Delivery::Accepted)
    }
}
