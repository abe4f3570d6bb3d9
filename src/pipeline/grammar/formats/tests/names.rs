//! Distinguishing logger and thread names from the start of the message.

use super::assert_table;

#[test]
fn first_message_word_is_not_a_name() {
    assert_table(&[
        (
            "[2026-01-27 16:47:01,123] [ERROR] [my.app] redis: connection refused",
            "brackets 2026-01-27T16:47:01.123 ERROR [my.app] redis: connection refused",
        ),
        (
            "[2026-01-27 16:47:01,123] [ERROR] [my.app] redis.pool: connection refused",
            "brackets 2026-01-27T16:47:01.123 ERROR [my.app] redis.pool: connection refused",
        ),
        (
            "[2026-01-27 16:47:01,123] [ERROR] [app] redis: connection refused",
            "brackets 2026-01-27T16:47:01.123 ERROR [app] [app] redis: connection refused",
        ),
        (
            "2026-01-27 16:47:01,123 WARNING timeout: upstream gone",
            "python 2026-01-27T16:47:01.123 WARN [] timeout: upstream gone",
        ),
        (
            "2026-01-27 16:47:01,123 WARNING timeout - upstream gone",
            "python 2026-01-27T16:47:01.123 WARN [] timeout - upstream gone",
        ),
        (
            "2026-01-27 16:47:01,123 my.app ERROR read_file: no such file",
            "python 2026-01-27T16:47:01.123 ERROR [my.app] read_file: no such file",
        ),
        (
            "2026-01-27T16:47:01.123Z ERROR redis: connection refused",
            "python 2026-01-27T16:47:01.123Z ERROR [] redis: connection refused",
        ),
        ("ERROR:redis: connection refused", "python - ERROR [] redis: connection refused"),
        ("ERROR:redis:connection refused", "python - ERROR [redis] connection refused"),
        ("[main] INFO Main - started", "slf4j-simple - INFO [Main] started | thread.name: main"),
    ]);
}

#[test]
fn thread_may_precede_the_level() {
    assert_table(&[
        (
            "2026-01-27 16:47:01,123 MainThread INFO my.app: hello",
            "python 2026-01-27T16:47:01.123 INFO [my.app] hello | thread.name: MainThread",
        ),
        (
            "2026-01-27 16:47:01,123 Thread-1 (serve) WARNING careful",
            "python 2026-01-27T16:47:01.123 WARN [] careful | thread.name: Thread-1 (serve)",
        ),
        (
            "2026-01-27 16:47:01,123 my.app MainThread INFO hello",
            "python 2026-01-27T16:47:01.123 INFO [my.app] hello | thread.name: MainThread",
        ),
        (
            "2026-01-27 16:47:01,123 12 MainThread INFO hello",
            "python 2026-01-27T16:47:01.123 INFO [] hello | process.pid: int 12 | thread.name: MainThread",
        ),
        (
            "2026-01-27 16:47:01,123 Uploader INFO my.app: hello",
            "python 2026-01-27T16:47:01.123 INFO [my.app] hello | thread.name: Uploader",
        ),
        (
            "2026-01-27 16:47:01,123 INFO Thread-1 (serve) my.app: hello",
            "python 2026-01-27T16:47:01.123 INFO [my.app] hello | thread.name: Thread-1 (serve)",
        ),
        (
            "2026-01-27 16:47:01,123 Sending ERROR to client: gone",
            "timestamp 2026-01-27T16:47:01.123 - [] Sending ERROR to client: gone",
        ),
    ]);
}
