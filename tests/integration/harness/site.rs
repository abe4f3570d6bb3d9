//! A home directory, a template, an image and a network of one test's own, for `deploy`, `backup` and `restore`.

use std::collections::BTreeMap;
use std::net::TcpListener;
use std::os::unix::fs::MetadataExt as _;
use std::path::{Path, PathBuf};

use serde_json::{Value, json};

use super::services::{BUSYBOX, Engine, FASTMCP, unique};
use super::{Mcpp, TestDir, mcpp, test_dir, write_file};

/// A web server that demands credentials, and so counts as ready. `FAULT` makes it exit or stay silent.
const GUARDED: &str = r#"echo "started with $API_TOKEN"; [ "$FAULT" = exit ] && exit 3; trap 'exit 0' TERM
    echo '/:user:password' >/tmp/httpd.conf; [ "$FAULT" = silent ] || httpd -p "$MCP_PORT" -c /tmp/httpd.conf; sleep 600 & wait"#;

/// Everything that a test deploys. It is removed on drop.
pub struct Site {
    pub engine: Engine,
    pub dir: TestDir,
    /// The name of the template, the network and the image's repository.
    pub name: String,
    pub port: String,
}

impl Site {
    /// A site whose server starts at once. Its network exists.
    pub fn guarded(engine: Engine) -> Site {
        let site = Site::new(engine, BUSYBOX, &["sh", "-c", GUARDED]);
        site.engine.cli(["network", "create", &site.name]);
        site
    }

    /// A site with a FastMCP server.
    pub fn fastmcp(engine: Engine) -> Site {
        let command =
            "HOST=$MCP_HOST PORT=$MCP_PORT LOGGING=timing exec /opt/fastmcp4/bin/python /tmp/server.py";
        Site::new(engine, FASTMCP, &["sh", "-c", command])
    }

    /// A site with `replica.py`, which starts at once. Its network exists, as for [`Site::guarded`].
    pub fn replicas(engine: Engine) -> Site {
        let site = Site::new(engine, FASTMCP, &["python3", "/tmp/replica.py"]);
        site.engine.cli(["network", "create", &site.name]);
        site
    }

    fn new(engine: Engine, base: &str, command: &[&str]) -> Site {
        let port = TcpListener::bind("127.0.0.1:0").unwrap().local_addr().unwrap().port().to_string();
        let site = Site { engine, dir: test_dir(), name: unique("site"), port };
        let context = test_dir();
        for file in ["server.py", "replica.py"] {
            let source = Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/services").join(file);
            std::fs::copy(source, context.path().join(file)).unwrap();
        }
        let recipe =
            format!("FROM {base}\nLABEL site={}\nCOPY *.py /tmp/\nCMD {}", site.name, json!(command));
        write_file(context.path(), "Dockerfile", recipe);
        site.engine.cli(["build", "--quiet", "--tag", &site.image(), context.path().to_str().unwrap()]);
        std::fs::create_dir(site.home()).unwrap();
        std::fs::create_dir(site.dir.path().join("data")).unwrap();
        site.write_template(json!({}));
        site
    }

    pub fn image(&self) -> String {
        format!("localhost/{}:latest", self.name)
    }

    pub fn home(&self) -> PathBuf {
        self.dir.path().join("home")
    }

    /// Writes the template, with further or other keys.
    pub fn write_template(&self, more: Value) {
        let mut template = json!({
            "name": "Test",
            "docker_image": self.image(),
            "ports": { &self.port: 7071 },
            "environment_variables": { "FASTMCP_CHECK_FOR_UPDATES": "off" },
        });
        template.as_object_mut().unwrap().extend(more.as_object().unwrap().clone());
        let dir = self.dir.path().join("templates").join(&self.name);
        std::fs::create_dir_all(&dir).unwrap();
        write_file(&dir, "template.json", template.to_string());
    }

    /// `mcpp` with the words of `line`, in which `SITE` stands for the name.
    pub fn mcpp(&self, line: &str) -> Mcpp {
        mcpp(line.replace("SITE", &self.name).split_whitespace())
            .current_dir(self.dir.path())
            .env("DOCKER_HOST", self.engine.host())
            .env("HOME", self.home().to_str().unwrap())
            .env("MCP_CUSTOM_TEMPLATES_DIR", self.dir.path().join("templates").to_str().unwrap())
            .env("MCP_PLATFORM_NETWORK_NAME", &self.name)
            .env("MCPP_DEPLOY_WATCH", "0")
            .env("MCPP_BALANCER_IMAGE", "mcpp-test/haproxy")
            .env("MCPP_DATA_DIR", self.dir.path().join("data").to_str().unwrap())
    }

    /// The containers of its image, with those that copy data, by name.
    pub fn containers(&self) -> BTreeMap<String, Value> {
        let filters = [format!("label=site={}", self.name), format!("label=template={}", self.name)];
        let ids = filters.map(|filter| self.engine.cli(["ps", "-aq", "--filter", &filter]));
        let described = ids.iter().flat_map(|ids| ids.lines()).filter_map(|id| {
            serde_json::from_slice::<Value>(&self.engine.try_cli(["container", "inspect", id]).stdout)
                .ok()?
                .get(0)
                .cloned()
        });
        described.map(|one| (one["Name"].as_str().unwrap()[1..].replace(&self.name, "SITE"), one)).collect()
    }

    /// Its only container.
    #[track_caller]
    pub fn container(&self) -> Value {
        let mut all = self.containers();
        assert_eq!(all.len(), 1, "{:?}", all.keys());
        all.pop_first().unwrap().1
    }

    /// Runs a script as root in its only container.
    pub fn shell(&self, script: &str) -> String {
        self.engine.cli(["exec", self.container()["Id"].as_str().unwrap(), "sh", "-c", script])
    }

    /// The files of the home directory with their owners, modes and contents, apart from mcpp's own.
    pub fn files(&self) -> Vec<String> {
        let (mut all, mut pending) = (Vec::new(), vec![self.home()]);
        while let Some(path) = pending.pop() {
            let (name, metadata) = (
                path.strip_prefix(self.home()).unwrap().display().to_string(),
                path.symlink_metadata().unwrap(),
            );
            let content = match metadata.file_type() {
                kind if kind.is_symlink() => path.read_link().unwrap().display().to_string(),
                kind if kind.is_file() => format!(
                    "{:x} {}",
                    xxhash_rust::xxh3::xxh3_64(&std::fs::read(&path).unwrap()),
                    metadata.nlink()
                ),
                _ => String::new(),
            };
            if metadata.is_dir() && name != ".mcp/backups" {
                pending.extend(path.read_dir().unwrap().map(|entry| entry.unwrap().path()));
            }
            if !matches!(name.as_str(), "" | ".mcp" | ".mcp/pending" | ".mcp/backups") {
                all.push(format!(
                    "{name} {}:{} {:o} {content}",
                    metadata.uid(),
                    metadata.gid(),
                    metadata.mode()
                ));
            }
        }
        all.sort();
        all
    }

    pub fn has_network(&self) -> bool {
        self.engine.try_cli(["network", "inspect", &self.name]).status.success()
    }

    /// Removes the containers, the volumes and the data.
    pub fn wipe(&self) {
        for container in self.containers().values() {
            self.engine.try_cli(["kill", container["Id"].as_str().unwrap()]);
            self.engine.try_cli(["rm", "--force", "--volumes", container["Id"].as_str().unwrap()]);
        }
        for volume in
            self.engine.cli(["volume", "ls", "-q"]).lines().filter(|volume| volume.contains(&self.name))
        {
            self.engine.try_cli(["volume", "rm", volume]);
        }
        for dir in ["mcp-data", ".mcp/logs", ".mcp/deployments"] {
            drop(std::fs::remove_dir_all(self.home().join(dir)));
        }
    }
}

impl Drop for Site {
    fn drop(&mut self) {
        self.wipe();
        self.engine.try_cli(["network", "rm", &self.name]);
        self.engine.try_cli(["rmi", &self.image()]);
    }
}
