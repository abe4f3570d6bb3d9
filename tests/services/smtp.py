"""An SMTP server for one test: smtp.py none|offered|broken|starttls|tls PORT TLS_DIR OUTPUT.

With `starttls` and `tls` it requires encryption and the login mcpp / open-sesame. With `offered` it
only offers STARTTLS, and with `broken` its handshake fails. It refuses the mailbox `closed`. It
creates OUTPUT once it listens, and appends each mail as a line of JSON.
"""

import asyncio
import email
import email.policy
import json
import ssl
import sys
from pathlib import Path

from aiosmtpd.smtp import SMTP, AuthResult, Envelope, LoginPassword, Session


class Mailbox:
    """Stores mail as a mail client would decode it."""

    def __init__(self, output: Path, needs_login: bool) -> None:
        self.output = output
        self.needs_login = needs_login

    async def handle_RCPT(
        self, _server: SMTP, session: Session, envelope: Envelope, to: str, _options: list[str]
    ) -> str:
        if self.needs_login and not session.authenticated:
            return "530 authentication required"
        if to.startswith("closed@"):
            return "550 no such mailbox"
        envelope.rcpt_tos.append(to)
        return "250 OK"

    async def handle_DATA(self, _server: SMTP, session: Session, envelope: Envelope) -> str:
        mail = email.message_from_bytes(envelope.original_content or b"", policy=email.policy.SMTP)
        record = {name.lower(): str(value) for name, value in mail.items()}
        record["recipients"] = " ".join(envelope.rcpt_tos)
        record["hello"] = session.host_name or ""
        record["starttls"] = "yes" if session.ssl else "no"
        record["text"] = mail.get_content().replace("\r\n", "\n").rstrip()
        with self.output.open("a", encoding="utf-8") as file:
            file.write(json.dumps(record) + "\n")
        return "250 OK"


def authenticate(
    _server: SMTP, _session: Session, _envelope: Envelope, _mechanism: str, given: LoginPassword
) -> AuthResult:
    return AuthResult(success=given == LoginPassword(b"mcpp", b"open-sesame"), handled=False)


async def serve(security: str, port: int, tls_dir: Path, output: Path) -> None:
    tls = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    if security != "broken":
        tls.load_cert_chain(tls_dir / "server.pem", tls_dir / "server-key.pem")

    def connection() -> SMTP:
        return SMTP(
            Mailbox(output, needs_login=security in ("starttls", "tls")),
            hostname="localhost",
            tls_context=tls if security in ("offered", "broken", "starttls") else None,
            require_starttls=security == "starttls",
            authenticator=authenticate,
            auth_require_tls=False,
        )

    server = await asyncio.get_running_loop().create_server(
        connection, "127.0.0.1", port, ssl=tls if security == "tls" else None
    )
    output.touch()
    await server.serve_forever()


if __name__ == "__main__":
    asyncio.run(serve(sys.argv[1], int(sys.argv[2]), Path(sys.argv[3]), Path(sys.argv[4])))
