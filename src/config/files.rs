//! Where an output's files go: into a folder, or to S3.

use std::path::PathBuf;

use crate::paths;

/// The destination that a file output's `url` names.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Destination {
    /// The full path of a local or mounted folder.
    Folder(PathBuf),
    /// A bucket and a key prefix, which is empty or has slash-separated names.
    S3 { bucket: String, path: String },
}

impl Destination {
    /// Parses a URL. Errors do not quote it, since it may contain a password.
    pub fn parse(url: &str) -> Result<Self, String> {
        let Some(rest) = url.strip_prefix("s3://") else {
            let path = if url.contains("://") { PathBuf::new() } else { paths::expand(url)? };
            let why = "is not a valid destination; write the whole path of a folder, as in \"/srv/readings\", or \
                       \"s3://BUCKET/PATH\"";
            return if path.is_absolute() { Ok(Self::Folder(path)) } else { Err(why.to_owned()) };
        };

        let (bucket, path) = rest.split_once('/').unwrap_or((rest, ""));
        let path = path.trim_end_matches('/');
        let is_valid_bucket =
            !bucket.is_empty() && bucket.chars().all(|c| c.is_ascii_alphanumeric() || matches!(c, '.' | '-' | '_'));
        if !is_valid_bucket {
            return Err(
                "names no bucket; write s3://BUCKET/PATH. Another service than AWS is named by s3_endpoint, and \
                        keys by user and password_file"
                    .to_owned(),
            );
        }
        if !path.is_empty() && path.split('/').any(|part| matches!(part, "" | "." | "..")) {
            return Err("has a path with an empty name, \".\" or \"..\" in it; write s3://BUCKET/PATH".to_owned());
        }

        Ok(Self::S3 { bucket: bucket.to_owned(), path: path.to_owned() })
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::outputs::OutputConfig;
    use crate::{NodeConfig, Overrides};

    fn read(output: &str) -> Result<OutputConfig, String> {
        let text = format!("[cluster.voters]\nmain = [\"gw-1\"]\n[[outputs]]\nkind = \"parquet\"\n{output}\n");
        let config = NodeConfig::parse(&text, "node.toml", &Overrides::default());
        config.map(|mut config| config.outputs.remove(0)).map_err(|error| error.to_string())
    }

    #[test]
    fn files_go_to_a_folder_or_to_s3() {
        let s3 = |bucket: &str, path: &str| Destination::S3 { bucket: bucket.into(), path: path.into() };
        for (url, destination) in [
            ("/srv/readings", Destination::Folder("/srv/readings".into())),
            ("s3://readings", s3("readings", "")),
            ("s3://lab.readings/", s3("lab.readings", "")),
            ("s3://lab/all readings/new/", s3("lab", "all readings/new")),
        ] {
            assert_eq!(Destination::parse(&read(&format!("url = {url:?}")).unwrap().url), Ok(destination), "{url}");
        }
    }

    #[test]
    fn invalid_destinations_are_refused_with_a_hint() {
        for (wrong, why) in [
            ("url = \"readings\"", "write the whole path"),
            ("url = \"http://h/readings\"", "write the whole path"),
            ("url = \"s3://\"", "names no bucket"),
            ("url = \"s3://me:secret@lab/readings\"", "user and password_file"),
            ("url = \"s3://lab/a/../b\"", "\"..\""),
            ("url = \"/srv\"\ns3_region = \"eu-central-1\"", "outputs.s3_region requires"),
            ("url = \"/srv\"\nuser = \"me\"\npassword_file = \"/dev/null\"", "outputs.user requires"),
            ("url = \"s3://lab\"\ns3_endpoint = \"127.0.0.1:9000\"", "outputs.s3_endpoint is not a valid address"),
            ("url = \"s3://lab\"\ns3_region = \"eu central\"", "outputs.s3_region is not a region"),
            ("url = \"s3://lab\"\ntoken_file = \"/dev/null\"", "outputs.token_file does not apply"),
            ("url = \"s3://lab\"\nca_file = \"/dev/null\"\ns3_endpoint = \"http://h\"", "begins with https://"),
            ("url = \"/srv\"\n[history]\nkeep = false", "set history.keep = true"),
            (
                "url = \"http://h\"\n[[outputs]]\nkind = \"influx\"\nurl = \"http://i\"\ns3_region = \"a\"",
                "s3_region requires",
            ),
        ] {
            let found = read(wrong).unwrap_err();
            assert!(found.contains(why) && !found.contains("secret"), "{wrong}: {found}");
        }
    }
}
