//! Bytes to a NATS server and back, with TLS or without.

use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::TcpStream;
use tokio_rustls::client::TlsStream;
use tokio_util::either::Either;

use crate::connect::nats::Server;
use crate::connect::nats::reply::{ServerReply, cut};
use crate::connect::tls::secure;

/// A connection to a server.
pub struct Wire {
    stream: Either<TcpStream, TlsStream<TcpStream>>,
    /// What has come, and how much of it was read.
    heard: Vec<u8>,
    read: usize,
}

impl Wire {
    /// Connects. The server speaks first.
    pub async fn open(server: &Server) -> Result<Self, String> {
        let stream =
            TcpStream::connect((server.host.as_str(), server.port)).await.map_err(|error| error.to_string())?;
        // Without it a message waits for the last one to be acknowledged.
        let _ = stream.set_nodelay(true);
        Ok(Self { stream: Either::Left(stream), heard: Vec::new(), read: 0 })
    }

    /// Goes on in TLS, as both sides do once the server has said what it is.
    pub async fn secured(self, server: &Server) -> Result<Self, String> {
        let Either::Left(stream) = self.stream else { return Ok(self) };
        if self.read < self.heard.len() {
            return Err("the server goes on without TLS".to_owned());
        }
        let stream = secure(stream, &server.host, server.ca_file.as_deref()).await?;
        Ok(Self { stream: Either::Right(stream), heard: Vec::new(), read: 0 })
    }

    /// Sends text to the server.
    pub async fn write(&mut self, text: &str) -> Result<(), String> {
        let write = async {
            self.stream.write_all(text.as_bytes()).await?;
            self.stream.flush().await
        };
        write.await.map_err(|error| error.to_string())
    }

    /// The next thing that the server says, apart from asking whether the client is there.
    pub async fn hear(&mut self) -> Result<ServerReply, String> {
        loop {
            while let Some((said, length)) = cut(&self.heard[self.read..])? {
                self.read += length;
                match said {
                    ServerReply::Ping => self.write("PONG\r\n").await?,
                    ServerReply::Error(why) => return Err(format!("the server says: {why}")),
                    said => return Ok(said),
                }
            }
            self.heard.drain(..std::mem::take(&mut self.read));
            if self.stream.read_buf(&mut self.heard).await.map_err(|error| error.to_string())? == 0 {
                return Err("the server has hung up".to_owned());
            }
        }
    }
}
