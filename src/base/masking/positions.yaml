# Secrets that have no name, and are recognised by their position. The keys are those of provider_tokens.yaml, but every
# match counts.

- issuer: curl
  literals: [' -u', ' -U', '''-u', '"-u', -user, 'curl -']
  pattern: '\bcurl\b.*?[ ''"](?:-[sSkvfLiI]*[uU]|--user|--proxy-user)[ =,''"\\]*[^\s:''"]*:([^\s''"\\$][^\s''"\\]*)'
  example: 'curl -s (-u|--user) admin:[a-z]{8}'

- issuer: curl, with a key as the user
  literals: [' -u']
  pattern: '\bcurl\b.*? -u [''"]?([\w.-]{20,}):'
  example: 'curl -u [a-z]{24}:'

- issuer: MySQL's clients
  literals: [' -p', '''-p', '"-p']
  pattern: '\b(?:mysql|mariadb)(?:-?dump|-?admin)?[ ''"](?:[^|;&]*?[ ''"])?-p[''"]?([^\s''"\\$,\]][^\s''"\\]*)'
  example: 'mysql -u root -p[a-z]{8}'

- issuer: Logins with `-p`
  literals: [' -p', '''-p', '"-p']
  pattern: '\b(?:sshpass|(?:docker|podman|buildah|skopeo|registry|az|oc|cf)[ ,''"\\]+login|mongo(?:sh|dump|restore|export|import)|cqlsh|cypher-shell)\b[^|;&\n]*?[ ''"]-p[ ,''"\\]+([^\s''"\\$,-][^\s''"\\]*)'
  example: '(sshpass|docker login -u ci) -p [a-z]{8}'

- issuer: Other clients
  literals: [-cli, sqlcmd, ipmitool, mosquitto_, ldap]
  pattern: '\b(?:(?:redis|valkey)-cli\b.*?[ ''"]-a|(?:sqlcmd|mosquitto_|ipmitool).*?[ ''"]-P|ldap[a-z]+ (?:.*? )?-w)[ ,''"\\]+([^\s''"\\$,-][^\s''"\\]*)'
  example: '(redis-cli -h db -a|sqlcmd -U sa -P|ldapsearch -x -w) [a-z]{8}'

- issuer: A password on standard input
  literals: [-stdin]
  pattern: '\becho (?:-n )?[''"]?([^\s''"\\$]+)[''"]? \|.*?--password-stdin'
  example: 'echo [a-z]{8} \| docker login --password-stdin'

- issuer: SQL
  literals: [IED BY, ied by, IED WITH]
  pattern: '(?:IDENTIFIED (?:WITH \S+ )?(?:BY|AS) (?:PASSWORD )?\\*[''"]?|identified by \\*[''"])([^''"\\\s;<]+)'
  example: 'CREATE USER bob IDENTIFIED BY ''[a-z]{8}'''

- issuer: Redis, as its monitor prints a command
  literals: ['AUTH"', 'AUTH\', 'auth" ', 'auth\" ']
  pattern: '"(?:AUTH|auth)" (?:"[^"]*" )?"([^"]+)"'
  example: '"AUTH" ("default" )?"[a-z]{8}"'

- issuer: Redis, as ioredis prints a command
  literals: ['auth'', args', 'auth","args', 'auth\",\"args', "auth',\n"]
  pattern: 'auth[''"],\s*"?args"?: ?\[\s*(?:[''"][^''"]*[''"],\s*)?[''"]([^''"]+)'
  example: 'name: ''auth'', args: \[ (''default'', )?''[a-z]{8}'''

- issuer: Redis, SMTP and IMAP
  literals: ['AUTH ']
  pattern: '\bAUTH (?:PLAIN|LOGIN|XOAUTH2|default) ([^\s''"\\]*[a-z][^\s''"\\]*[A-Z0-9][^\s''"\\]*)'
  example: 'AUTH PLAIN [a-z]{8}[A-Z]{8}'

- issuer: Oracle
  literals: ['jdbc:oracle', sqlplus]
  pattern: '(?:jdbc:oracle:\w+:|sqlplus (?:-\w )*)\w+/([^\s@]+)@'
  example: 'jdbc:oracle:thin:scott/[a-z]{8}@db'

- issuer: Calls that take an address, a user and a password
  literals: [PDO, qli_connect(, qli->, 'tConnection(']
  pattern: '(?:PDO|mysqli|getConnection)(?:->__construct|_connect|->real_connect)?\((?:[''"][^''"]*[''"], ?){2}[''"]([^''"]+)'
  example: 'PDO->__construct\(''mysql:host=db'', ''shop'', ''[a-z]{8}'''

- issuer: Calls that take a user and a password
  literals: [ogin(, _bind, uthenticate(, Auth(]
  pattern: '(?:[Ll]ogin|_bind(?:_s)?|[Aa]uthenticate|Auth)\([^,()]+(?:, ?[''"][^''"]*[''"])?, ?[''"]([^''"]+)[''"]\)'
  example: 'smtp\.login\("bob", "[a-z]{8}"\)'

- issuer: PowerShell
  literals: [To-SecureString]
  pattern: 'ConvertTo-SecureString (?:-\w+ )*[''"]([^''"]+)'
  example: 'ConvertTo-SecureString "[a-z]{8}"'

- issuer: Tools that set a password
  literals: [hpasswd, htpasswd, pgpass]
  pattern: 'echo [''"]?(?:[^\s:]+:)+([^\s''"$]+)[''"]? ?(?:\| ?(?:sudo )?chpasswd|>>? ?\S*pgpass)|htpasswd -[A-Za-z]*b[A-Za-z]* (?:\S*[./]\S* )?\S+ [''"]?([^\s''"$]+)'
  example: 'echo root:[a-z]{8} \| chpasswd|htpasswd -b /etc/users bob [a-z]{8}'

- issuer: Session cookies outside their header
  literals: [JSESSIONID, jsessionid, PHPSESSID, t.sid]
  pattern: '(?i:jsessionid|phpsessid|connect\.sid)[''"]?[=:] ?[''"]?([\w%.:+/-]{16,})'
  example: ';jsessionid=[A-F0-9]{32}'

- issuer: Cookies as objects
  literals: [ookie(]
  pattern: 'Cookie\([^()]{0,120}?\bvalue=[''"]([^''"]{8,})'
  example: 'Cookie\(version=0, name=''sid'', value=''[a-z]{12}'''

- issuer: Commands that take a user and then a password
  literals: [mqctl, 'mc alias', ' LOGIN ']
  pattern: '(?:rabbitmqctl (?:add_user|change_password|authenticate_user)|mc alias set \S+ http\S+|\b[A-Za-z]{1,4}[0-9]+ LOGIN) [^\s=:]+ [''"]?([^\s''"\\$]{6,})[''"]?(?:$|\n|")'
  example: '(rabbitmqctl add_user|mc alias set s3 http://minio:9000|a001 LOGIN) app [a-z]{8}\n'

- issuer: JSON Web Keys
  literals: [kty]
  pattern: '[''"](?:k|d|p|q|dp|dq|qi)[''"]: ?[''"]([\w-]{16,})'
  example: '"kty":"oct","[kd]":"[a-z]{24}"'

- issuer: Browser tools that type into a password field
  literals: [element, lector]
  pattern: '[''"](?:element|selector)[''"]: ?[''"][^"{}]{0,60}?[Pp]assword[^{}]{0,80}?[''"](?:text|value)[''"]: ?[''"]([^''"]+)'
  example: '"element":"Password field","ref":"e5","text":"[a-z]{8}"'

- issuer: The word for a password in other languages
  literals: [nnwort, sswort, woord, seña, enha, 'passe:', 'passe :', ароль, 密码, 密碼, 密钥, パスワード, 비밀번호]
  pattern: '(?u:ennwort|asswort|achtwoord|ontraseña|[Ss]enha|ot de passe|ароль|密码|密碼|密钥|パスワード|비밀번호)[''"]? ?(?u:[:=：]) ?[''"]?([\w!@#$%^&*+./-]*(?:[0-9]|[a-z][A-Z])[\w!@#$%^&*+./-]*|[a-z]{6,}$)'
  example: '(Kennwort: |пароль=|密码：)[a-z]{8}[0-9]'

- issuer: Samba, Windows shares, Vault, SNMP and FTP
  literals: [smbclient, 't use ', unseal, snmp-, '"PASS ']
  pattern: '(?:smbclient .*?-U ?[^\s%]+%|net use .*?/user:\S+ |operator unseal |snmp-server community |command.{0,40}"PASS )([^\s''"\\$/<-][^\s''"\\]*)'
  example: '(smbclient //a/b -U ann%|net use Z: a /user:ann |vault operator unseal |snmp-server community )[a-z]{8}'

- issuer: Links that sign a user in
  literals: [sword/, d-reset/, gic-link/, y-email/]
  pattern: '/(?:reset-password|password-reset|magic-link|verify-email)/([\w.-]{20,})'
  example: 'https://shop/reset-password/[a-f0-9]{32}'

- issuer: A wallet's recovery phrase
  literals: [mnemonic, MNEMONIC, phrase]
  pattern: '(?i:mnemonic|(?:seed|recovery)[ _]phrase)[''"]? ?[:=] ?[''"]?((?:[a-z]{3,8} ){11,23}[a-z]{3,8})'
  example: 'mnemonic: ([a-z]{5} ){11}[a-z]{5}'

- issuer: A password with blanks in a connection string
  literals: [';Pwd=', ';PWD=', ';Password=']
  pattern: ';(?:Pwd|PWD|Password)=([^;=\s''"{$<]+(?: [^;=\s]+){1,4});'
  example: 'User ID=sa;Pwd=[a-z]{6} [a-z]{6};'

- issuer: Redis, in its handshake and its settings
  literals: ['o 3 auth', 'O 3 AUTH', masterauth, epass]
  pattern: '(?i:hello 3 auth \S+ |"set" "(?:masterauth|requirepass)" ")([^\s''"\\]+)'
  example: '(hello 3 auth default |"SET" "masterauth" ")[a-z]{8}'
