#!/usr/bin/env bash
# Starts the containers in dashboard.svg and images/web.png: shell loops that log like MCP servers. Needs the image of tests/services/up.
#
#   docs/dashboard-demo.sh        # the incidents begin after 20 minutes, when the script ends
#   tmux new-session -d -s demo -x 156 -y 36 mcpp dashboard --label mcpp.demo
#   Remove the stopped github-api container, and select the new one.
#   docs/picture.py docs/images/dashboard.svg 'mcpp dashboard' -- tmux capture-pane -t demo -peN
#   docker rm --force $(docker ps --all --quiet --filter label=mcpp.demo)
set -euo pipefail

# deploy TEMPLATE TEAM SCRIPT [OPTION...]
deploy() {
    local name prelude='call() { echo "INFO Tool '\''$1'\'' completed in $(($2 / 2 + RANDOM % $2))ms"; }
        pause() { sleep $((1 + RANDOM % $1)); }'
    name=$(printf 'mcp-%s-%s-%04x%04x' "$1" "$(date +%m%d-%H%M%S)" $RANDOM $RANDOM)
    docker run --detach --name "$name" --label mcpp.demo --label "team=$2" --restart unless-stopped --stop-timeout 0 \
        "${@:4}" mcpp-test/busybox sh -c "$prelude; $3"
}

github='call search_code 300; pause 9; call get_file 60; call get_file 60; pause 9; call list_pulls 180'
previous=$(deploy github-api search "while :; do $github; call create_issue 500; done")
deploy jira-cloud support 'for i in $(seq 240); do call search 300; pause 9; done; while :; do call search 1800; pause 9; done'
for template in calendar confluence grafana linear notion postgres sentry slack-bot stripe zendesk; do
    deploy $template platform 'while :; do call query 90; pause 40; done'
done
for template in clock fetcher; do
    deploy $template platform 'exec sleep 1d'
done
docker stop "$(deploy old-reports data 'exec sleep 1d')"
sleep 20m

docker stop "$previous"
deploy github-api search "echo INFO github-api 1.9 listening on port 8000; while :; do $github
    echo \"ERROR Tool 'create_issue' failed after \$((40 + RANDOM % 50))ms: GitHub API 403: rate limit exceeded\"; done"
deploy web-search search 'exec nc -ll -p 8000 -e sleep 60' --expose 8000
deploy database-conn data 'echo ERROR DATABASE_URL is not set; exit 1'
