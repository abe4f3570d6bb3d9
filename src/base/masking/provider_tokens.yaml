# Tokens that are recognised by their format alone.
#
# issuer:   Who hands the token out.
# literals: The prefilter: every match contains one. Case-sensitive, at least 3 bytes, no `/`. The first three
#           bytes are hashed regardless of case and should be rare in logs, so some begin inside the prefix.
# word_len: For a common literal: the least number of letters and digits from its start on.
# pattern:  An ASCII regular expression. If it has a capture group, only that is masked. A match counts only if
#           it has a digit or an inner capital.
# example:  A regular expression from which tests generate tokens. Never put a literal token in this file.
# source:   The issuer's own page that shows at least one of the prefixes. Absent if none has been confirmed there.

# AI models

- issuer: OpenAI, Anthropic and compatible APIs
  literals: [sk-]
  pattern: '\bsk-[A-Za-z0-9_-]{16,}'
  example: 'sk-(?:[A-Za-z0-9]{48}|proj-[A-Za-z0-9_-]{156}|ant-api03-[A-Za-z0-9_-]{93}AA|or-v1-[a-f0-9]{64})'
  source: https://platform.claude.com/docs/de/get-api-key

- issuer: Hugging Face
  literals: [hf_]
  pattern: '\bhf_(?:oauth_[A-Za-z0-9][A-Za-z0-9_.-]{29,}|[A-Za-z0-9]{20,})'
  example: 'hf_[A-Za-z]{34}'
  source: https://github.com/huggingface/hub-docs/blob/0708226c083f/docs/hub/security-tokens.md

- issuer: Replicate
  literals: [r8_]
  pattern: '\br8_[A-Za-z0-9]{20,}'
  example: 'r8_[A-Za-z0-9]{37}'
  source: https://replicate.com/docs/topics/security/api-tokens

- issuer: Groq
  literals: [gsk_]
  pattern: '\bgsk_[A-Za-z0-9]{20,}'
  example: 'gsk_[A-Za-z0-9]{52}'
  source: https://github.com/groq/groq-api-cookbook/blob/b760ed85c2cd/tutorials/06-multimodal/batch-analyze-images/README.md

- issuer: xAI
  literals: [xai-]
  pattern: '\bxai-[A-Za-z0-9]{20,}'
  example: 'xai-[A-Za-z0-9]{80}'
  source: https://github.com/xai-org/xai-sdk-python/blob/4dab6a449736/.gitleaks.toml

- issuer: Perplexity
  literals: [plx-]
  pattern: '\bpplx-[A-Za-z0-9]{20,}'
  example: 'pplx-[A-Za-z0-9]{48}'
  source: https://docs.perplexity.ai/api-reference/generate-auth-token-post

- issuer: Cerebras
  literals: [csk-, csk_]
  pattern: '\bcsk[-_][a-z0-9]{40,}'
  example: 'csk-[a-z0-9]{48}'
  source: https://github.com/Cerebras/vscode-cerebras-chat/blob/01607479fc12/src/provider.ts

- issuer: NVIDIA
  literals: [vapi-]
  pattern: '\bnvapi-[A-Za-z0-9_-]{60,}'
  example: 'nvapi-[A-Za-z0-9_-]{64}'
  source: https://github.com/NVIDIA/GenerativeAIExamples/blob/10b0bd3d5f74/docs/common-prerequisites.md

- issuer: Together AI
  literals: [tgp_v1_]
  pattern: '\btgp_v1_[A-Za-z0-9_-]{32,}'
  example: 'tgp_v1_[A-Za-z0-9_-]{43}'
  source: https://github.com/togethercomputer/together-py/blob/037d13a6d655/tests/unit/test_cli_telemetry.py

- issuer: ElevenLabs
  literals: [sk_]
  pattern: '\bsk_[a-f0-9]{48}\b'
  example: 'sk_[a-f0-9]{48}'
  source: https://github.com/elevenlabs/cli/blob/59d9ddb019ba/src/auth/ui/LoginView.tsx

- issuer: Amazon Bedrock
  literals: [SKQmVkcm9ja, '-YmVkcm9jay']
  pattern: '\b(?:ABSKQmVkcm9ja|bedrock-api-key-YmVkcm9jay)[A-Za-z0-9+/]{40,}={0,2}'
  example: 'ABSKQmVkcm9ja0FQSUtleS[A-Za-z0-9+/]{109}=|bedrock-api-key-YmVkcm9jay5hbWF6b25hd3MuY29t[A-Za-z0-9+/]{400}'
  source: https://github.com/aws/aws-bedrock-token-generator-python/blob/228eec2bfcf2/aws_bedrock_token_generator/token_generator.py

- issuer: LangSmith
  literals: [lsv2_]
  pattern: '\blsv2_(?:pt|sk)_[A-Za-z0-9]{24,}(?:_[A-Za-z0-9]+)?'
  example: 'lsv2_(?:pt|sk)_[a-f0-9]{32}_[a-f0-9]{10}'
  source: https://docs.langchain.com/langsmith/llm-gateway-authentication

# Search, scraping and sandboxes

- issuer: Tavily
  literals: [tvly-]
  pattern: '\btvly-[A-Za-z0-9-]{16,}'
  example: 'tvly-(?:dev-)?[A-Za-z0-9]{32}'
  source: https://github.com/tavily-ai/tavily-js/blob/20be1a124e19/README.md

- issuer: Firecrawl
  literals: [fc-]
  pattern: '(?:^|[^A-Za-z0-9_-])(fc-[a-f0-9]{12}4[a-f0-9]{3}[89ab][a-f0-9]{15})\b'
  example: 'fc-[a-f0-9]{12}4[a-f0-9]{3}[89ab][a-f0-9]{15}'
  source: https://docs.firecrawl.dev/api-reference/v2-introduction

- issuer: Apify
  literals: [fy_api_]
  pattern: '\bapify_api_[A-Za-z0-9]{24,}'
  example: 'apify_api_[A-Za-z0-9]{36}'
  source: https://github.com/apify/apify-cli/blob/022020036a85/src/commands/auth/login.ts

- issuer: Jina AI
  literals: [jina_]
  pattern: '\bjina_[a-f0-9]{24}[A-Za-z0-9_-]{24,}'
  example: 'jina_[a-f0-9]{32}[A-Za-z0-9_-]{28}'
  source: https://github.com/jina-ai/node-DeepResearch/blob/1f73833ea098/README.md

- issuer: Browserbase
  literals: [bb_live_]
  pattern: '\bbb_live_[A-Za-z0-9_-]{24,}'
  example: 'bb_live_[A-Za-z0-9_-]{27}'
  source: https://github.com/browserbase/skills/blob/068b5279781b/skills/browser/REFERENCE.md

- issuer: E2B
  literals: ['2b_']
  pattern: '\b(?:sk_)?e2b_[a-f0-9]{32,}'
  example: 'e2b_[a-f0-9]{40}'
  source: https://github.com/e2b-dev/E2B/blob/0a57c2291991/packages/js-sdk/README.md

- issuer: Context7
  literals: [x7sk-]
  pattern: '\bctx7sk-[A-Za-z0-9-]{22,}'
  example: 'ctx7sk-[a-f0-9]{8}(?:-[a-f0-9]{4}){3}-[a-f0-9]{12}'
  source: https://github.com/upstash/context7/blob/028c642497f0/docs/howto/api-keys.mdx

# Code hosts, builds and package registries

- issuer: GitHub
  literals: [ghp_, gho_, ghu_, ghs_, ghr_, b_pat_]
  pattern: '\b(?:ghs_[0-9]+_eyJ[A-Za-z0-9_.-]{20,}|gh[pousr]_[A-Za-z0-9]{16,}|github_pat_[A-Za-z0-9_]{20,})'
  example: 'gh[pousr]_[A-Za-z0-9]{36}|github_pat_[A-Za-z0-9]{22}_[A-Za-z0-9]{59}'
  source: https://github.blog/changelog/2021-03-31-authentication-token-format-updates-are-generally-available

- issuer: GitLab
  literals: [glpat-, gldt-, glrt-, glrtr-, glcbt-, glptt-, glft-, glsoat-, gloas-, glimt-, glagent-, glffct-]
  pattern: '\bgl(?:(?:pat|dt|rtr?|cbt|ptt|ft|soat|imt|ffct)-[A-Za-z0-9_.-]{16,}|(?:agent|oas)-[A-Za-z0-9_.-]{48,})'
  example: 'gl(?:pat|dt|rt)-[A-Za-z0-9_-]{20}'
  source: https://gitlab.com/gitlab-org/gitlab/-/issues/342327

- issuer: Atlassian
  literals: [TT3]
  pattern: '\bAT[AC]TT3[A-Za-z0-9_=-]{20,}'
  example: 'AT[AC]TT3xFfG[A-Za-z0-9_-]{173}=[A-F0-9]{8}'
  source: https://docs.atlassian.com/atlassian-bamboo/11.0.7/com/atlassian/bamboo/repository/configuration/BitbucketCloudApiTokenUtils.html

- issuer: CircleCI
  literals: [CCIPAT_, CCIPRJ_]
  pattern: '\bCCIP(?:AT|RJ)_[A-Za-z0-9]{16,}_[A-Za-z0-9]{32,}'
  example: 'CCIPAT_[A-Za-z0-9]{22}_[a-f0-9]{40}'
  source: https://circleci.com/changelog/new-format-for-api-access-tokens/

- issuer: Buildkite
  literals: [bkua_, bkaa_, bkaj_, bkar_]
  pattern: '\bbk(?:ua|a[ajr])_[A-Za-z0-9_.-]{36,}'
  example: 'bkua_[a-f0-9]{40}'
  source: https://buildkite.com/docs/platform/security/tokens

- issuer: SonarQube
  literals: [squ_, sqa_, sqp_]
  pattern: '\bsq[uap]_[a-f0-9]{40,}'
  example: 'sq[uap]_[a-f0-9]{40}'
  source: https://github.com/SonarSource/sonarqube/blob/172b54f60683/server/sonar-webserver-auth/src/test/java/org/sonar/server/usertoken/TokenGeneratorImplTest.java

- issuer: npm
  literals: [npm_]
  pattern: '\bnpm_[A-Za-z0-9]{20,}'
  example: 'npm_[A-Za-z0-9]{36}'
  source: https://github.blog/security/announcing-npms-new-access-token-format

- issuer: PyPI
  literals: [pypi-]
  pattern: '\bpypi-[A-Za-z0-9_-]{20,}'
  example: 'pypi-AgEIcHlwaS5vcmc[A-Za-z0-9_-]{150}'
  source: https://github.com/pypi/warehouse/blob/74dd26a6e878/docs/user/api/secrets.md

- issuer: Docker
  literals: [dckr_]
  pattern: '\bdckr_(?:pat|oat)_[A-Za-z0-9_-]{20,}'
  example: 'dckr_pat_[A-Za-z0-9_-]{27}'
  source: https://docs.docker.com/reference/api/hub/latest/operations/AuthCreateAccessToken.md

# Clouds and hosting

- issuer: AWS
  literals: [AKIA, ASIA, BIA, CCA]
  pattern: '\b(?:AKIA|ASIA|ABIA|ACCA)[A-Z0-9]{16}\b'
  example: 'A[KS]IA[A-Z2-7]{16}'
  source: https://docs.amazonaws.cn/goto/WebAPI/sts-2011-06-15/GetAccessKeyInfo

- issuer: Google API keys
  literals: [AIza]
  pattern: '\bAIza[A-Za-z0-9_-]{30,}'
  example: 'AIzaSy[A-Za-z0-9_-]{33}'
  source: https://cloud.google.com/docs/authentication/api-keys

- issuer: Google OAuth
  literals: [ya29., GOCSPX-]
  pattern: '\b(?:ya29\.(?:[a-z]\.)?|GOCSPX-)[A-Za-z0-9_-]{20,}'
  example: 'ya29\.(?:c\.)?[A-Za-z0-9_-]{160}|GOCSPX-[A-Za-z0-9_-]{28}'
  source: https://github.com/google/oauth2l/blob/0172b9f53849/README.md

- issuer: Azure services and Azure DevOps
  literals: [JQQJ9]
  pattern: '\b[A-Za-z0-9]{52}JQQJ9[A-Za-z0-9]{27,}={0,2}'
  example: '[A-Za-z0-9]{52}JQQJ99[A-Za-z0-9]{26}'
  source: https://github.com/microsoft/security-utilities/blob/0448ee5526a5/src/Microsoft.Security.Utilities.Core/IdentifiableSecrets.cs

- issuer: Microsoft Entra
  literals: ['7Q~', '8Q~']
  pattern: '[A-Za-z0-9_.~-]{3}[78]Q~[A-Za-z0-9_.~-]{31,}'
  example: '[A-Za-z0-9]{3}8Q~[A-Za-z0-9_.~-]{34}'
  source: https://learn.microsoft.com/cs-cz/microsoft-365/compliance/sit-defn-azure-ad-client-secret

- issuer: Cloudflare
  literals: [cfk_, cfut_, cfat_]
  pattern: '\bcf(?:k|ut|at)_[A-Za-z0-9]{40,}'
  example: 'cf(?:k|ut|at)_[A-Za-z0-9]{40}[a-f0-9]{8}'
  source: https://developers.cloudflare.com/fundamentals/api/get-started/token-formats

- issuer: DigitalOcean
  literals: [doo_v1_, dop_v1_, dor_v1_]
  pattern: '\bdo[opr]_v1_[a-f0-9]{32,}'
  example: 'do[opr]_v1_[a-f0-9]{64}'
  source: https://docs.digitalocean.com/notes/2022/api-token-format

- issuer: Vercel
  literals: [vcp_, vci_, vca_, vcr_, vck_]
  pattern: '\bvc[piark]_[A-Za-z0-9]{40,}'
  example: 'vc[piark]_[A-Za-z0-9]{56}'
  source: https://github.com/vercel-labs/agent-skills/blob/241b848b9498/skills/vercel-cli-with-tokens/SKILL.md

- issuer: Netlify
  literals: [nfp_, nfc_, fo_, nfu_, nfb_]
  pattern: '\bnf[pcoub]_[A-Za-z0-9]{34,}'
  example: 'nf[pcoub]_[A-Za-z0-9]{36}'
  source: https://answers.netlify.com/t/change-to-the-netlify-authentication-token-format/106146

- issuer: Fly.io
  literals: [fm1r_, fm1a_, fm2_, fo1_]
  pattern: '\b(?:fm(?:1[ra]|2)_[A-Za-z0-9+/]{80,}={0,2}|fo1_[A-Za-z0-9_-]{40,})'
  example: 'fm2_lJPE[A-Za-z0-9+/]{300}|fo1_[A-Za-z0-9_-]{43}'
  source: https://github.com/superfly/macaroon/blob/20c30fcbfc81/format.go

- issuer: Heroku
  literals: [HRKU-]
  pattern: '\bHRKU-[A-Za-z0-9_-]{32,}'
  example: 'HRKU-(?:AA[A-Za-z0-9_-]{58}|[a-f0-9]{8}(?:-[a-f0-9]{4}){3}-[a-f0-9]{12})'
  source: https://devcenter.heroku.com/articles/oauth

- issuer: Pulumi
  literals: [pul-]
  pattern: '\bpul-[a-f0-9]{40,}'
  example: 'pul-[a-f0-9]{40}'
  source: https://github.com/pulumi/docs/blob/4e7669c14490/content/docs/reference/cloud-rest-api/personal-access-tokens/_index.md

- issuer: HCP Terraform
  literals: [sv1.]
  pattern: '\b[A-Za-z0-9]{14}\.atlasv1\.[A-Za-z0-9_-]{40,}'
  example: '[A-Za-z0-9]{14}\.atlasv1\.[A-Za-z0-9]{67}'
  source: https://github.com/hashicorp/terraform/blob/0b61100ac7a0/website/docs/cli/config/config-file.mdx

- issuer: Tailscale
  literals: [tskey-]
  pattern: '\btskey-[a-z]+-[A-Za-z0-9]{8,}-[A-Za-z0-9]{16,}'
  example: 'tskey-(?:api|auth|client)-k[A-Za-z0-9]{10}CNTRL-[A-Za-z0-9]{32}'
  source: https://tailscale.com/kb/1277/key-prefixes

# Databases

- issuer: Supabase access tokens
  literals: [sbp_]
  pattern: '\bsbp_(?:oauth_|v0_)?[A-Za-z0-9]{32,}'
  example: 'sbp_(?:oauth_)?[a-f0-9]{40}'
  source: https://github.com/supabase/cli/blob/265726d7c16e/internal/utils/access_token.go

- issuer: Supabase secret keys
  literals: [sb_secret_]
  pattern: '\bsb_secret_[A-Za-z0-9_-]{28,}'
  example: 'sb_secret_[A-Za-z0-9_-]{22}_[A-Za-z0-9_-]{8}'
  source: https://github.com/supabase/supabase/blob/19d3e1a026ff/docker/utils/rotate-new-api-keys.sh

- issuer: Neon
  literals: [napi_]
  pattern: '\bnapi_[a-z0-9]{48,}'
  example: 'napi_[a-z0-9]{64}'
  source: https://github.com/neondatabase/website/blob/0047f217a5e7/content/changelog/2025-01-31.md

- issuer: PlanetScale
  literals: [pscale_]
  pattern: '\bpscale_(?:tkn|pw|oauth)_[A-Za-z0-9_-]{40,}'
  example: 'pscale_(?:tkn|pw|oauth)_[A-Za-z0-9_-]{43}'
  source: https://github.com/planetscale/docs/blob/4488562b0810/docs/tutorials/connect-any-application.md

- issuer: MongoDB Atlas
  literals: [mdb_sa_sk_]
  pattern: '\bmdb_sa_sk_[A-Za-z0-9_-]{24,}'
  example: 'mdb_sa_sk_[A-Za-z0-9_-]{40}'
  source: https://github.com/mongodb/atlas-sdk-go/blob/68a9d51c470a/openapi/atlas-api-transformed.yaml

- issuer: Pinecone
  literals: [pcsk_, pckey_]
  pattern: '\bpc(?:sk|key)_[A-Za-z0-9]{4,}_[A-Za-z0-9]{32,}'
  example: 'pcsk_[A-Za-z0-9]{6}_[A-Za-z0-9]{63}'
  source: https://github.com/pinecone-io/pinecone-ts-client/blob/67cbaf68a646/src/pinecone-generated-ts-fetch/admin/models/APIKeyWithSecret.ts

- issuer: Databricks
  literals: [dapi]
  pattern: '\bdapi[a-f0-9]{32}'
  example: 'dapi[a-f0-9]{32}'
  source: https://github.com/databricks/databricks-sql-nodejs/blob/02233d7de525/README.md

# Monitoring

- issuer: Sentry
  literals: [sntry]
  pattern: '\bsntry(?:s_[A-Za-z0-9+/=_]{40,}|[uaim]_[a-f0-9]{32,})'
  example: 'sntryu_[a-f0-9]{64}|sntrys_eyJ[A-Za-z0-9+/]{120}=_[A-Za-z0-9+/]{43}'
  source: https://github.com/getsentry/sentry/blob/0465e1318493/src/sentry/types/token.py

- issuer: Grafana
  literals: [glsa_, glc_eyJ]
  pattern: '\b(?:glsa_[A-Za-z0-9]{24,}(?:_[a-f0-9]+)?|glc_eyJ[A-Za-z0-9+/]{32,}={0,2})'
  example: 'glsa_[A-Za-z0-9]{32}_[a-f0-9]{8}|glc_eyJ[A-Za-z0-9+/]{120}='
  source: https://github.com/grafana/grafana/blob/10bf0db22d00/pkg/components/satokengen/tokengen_test.go

- issuer: New Relic
  literals: [NRAK-, NRII-, NRIQ-, NRAL]
  pattern: '\b(?:NR(?:AK|II|IQ)-[A-Za-z0-9_-]{24,}|[a-z0-9]{32}[A-Fa-f0-9]{4}NRAL\b)'
  example: 'NRAK-[A-Z0-9]{27}|[a-f0-9]{32}FFFFNRAL'
  source: https://github.com/newrelic/terraform-provider-newrelic/blob/010de4fc7931/website/docs/index.html.markdown

- issuer: Dynatrace
  literals: [dt0]
  pattern: '\bdt0[a-z][0-9]{2}\.[A-Za-z0-9]{8,}\.[A-Za-z0-9]{48,}'
  example: 'dt0c01\.[A-Z2-7]{24}\.[A-Z2-7]{64}'
  source: https://docs.dynatrace.com/docs/dynatrace-api/basics/dynatrace-api-authentication

- issuer: PostHog
  literals: [phx_, phs_, ha_, phr_]
  pattern: '\bph[xsar]_[A-Za-z0-9]{40,}'
  example: 'phx_[A-Za-z0-9]{47}'
  source: https://github.com/PostHog/posthog/blob/00a7d349d279/posthog/models/utils.py

# Secret stores and general formats

- issuer: HashiCorp Vault
  literals: [hvs., hvb., hvr.]
  pattern: '\bhv[sbr]\.[A-Za-z0-9_-]{20,}'
  example: 'hvs\.(?:[A-Za-z0-9]{24}|CAES[A-Za-z0-9_-]{90})'
  source: https://github.com/hashicorp/vault/blob/5cc340fea755/sdk/helper/consts/token_consts.go

- issuer: Doppler
  literals: [dp.]
  pattern: '\bdp\.(?:st(?:\.[a-z0-9_-]{1,64})?|pt|ct|sa|said|scim|audit)\.[A-Za-z0-9]{40,}'
  example: 'dp\.(?:st\.dev|pt|ct|sa)\.[A-Za-z0-9]{43}'
  source: https://docs.doppler.com/docs/Auth-token-formats

- issuer: 1Password
  literals: ['_eyJ']
  pattern: '\bops_eyJ[A-Za-z0-9+/_-]{40,}={0,2}'
  example: 'ops_eyJ[A-Za-z0-9]{600}'
  source: https://github.com/1Password/load-secrets-action/blob/015b03300e4a/src/utils.test.ts

- issuer: age
  literals: ['-KEY-1', '-KEY-PQ']
  pattern: '\bAGE-SECRET-KEY-(?:PQ-)?1[A-Z0-9]{40,}'
  example: 'AGE-SECRET-KEY-1[AC-HJ-NP-Z02-9]{58}'
  source: https://github.com/FiloSottile/age/blob/528881ec43c8/doc/age-keygen.1.ronn

- issuer: JSON Web Tokens
  literals: [eyJ]
  pattern: '\beyJ[A-Za-z0-9_-]{8,}\.[A-Za-z0-9_-]{8,}(?:\.[A-Za-z0-9_-]*){0,3}'
  example: 'eyJ[A-Za-z0-9_-]{33}\.eyJ[A-Za-z0-9_-]{80}\.[A-Za-z0-9_-]{43}'
  source: https://datatracker.ietf.org/doc/rfc7519/

# Work and commerce

- issuer: Linear
  literals: [n_api_, n_oauth_]
  pattern: '\blin_(?:api|oauth)_[A-Za-z0-9]{20,}'
  example: 'lin_api_[A-Za-z0-9]{40}'
  source: https://github.com/linear/linear-solutions/blob/23f8cf441e9a/integration_guides/README.md

- issuer: Notion
  literals: [ntn_, secret_]
  pattern: '\b(?:ntn_[A-Za-z0-9]{20,}|secret_[A-Za-z0-9]{43}\b)'
  example: 'ntn_[0-9]{11}[A-Za-z0-9]{35}|secret_[A-Za-z0-9]{43}'
  source: https://github.com/makenotion/notion-mcp-server/blob/09736300c9ae/README.md

- issuer: Figma
  literals: [gd_, gu_]
  pattern: '\bfig[du]_[A-Za-z0-9_-]{36,}'
  example: 'figd_[A-Za-z0-9_-]{40}'
  source: https://github.com/figma/code-connect/blob/76891768651e/cli/src/connect/__test__/e2e/test_wizard_e2e.ts

- issuer: Airtable
  literals: [pat]
  word_len: 17
  pattern: '\bpat[A-Za-z0-9]{14}\.[a-f0-9]{64}\b'
  example: 'pat[A-Za-z0-9]{14}\.[a-f0-9]{64}'
  source: https://github.com/Airtable/blocks/blob/b8262aa6cd44/packages/cli-next/src/helpers/system_api_key.ts

- issuer: HubSpot
  literals: [na1-, na2-, na3-, eu1-, ap1-]
  pattern: '\bpat-(?:na[1-3]|eu1|ap1)-[a-f0-9]{8}(?:-[a-f0-9]{4}){3}-[a-f0-9]{12}'
  example: 'pat-(?:na1|eu1)-[a-f0-9]{8}(?:-[a-f0-9]{4}){3}-[a-f0-9]{12}'
  source: https://github.com/HubSpot/hubspot-sdk-php/blob/097195f1c010/README.md

- issuer: Postman
  literals: [PMAK-]
  pattern: '\bPMAK-[a-f0-9]{20,}-[a-f0-9]{24,}'
  example: 'PMAK-[a-f0-9]{24}-[a-f0-9]{34}'
  source: https://github.com/Postman-Devrel/postman-claude-code-plugin/blob/030901a93671/README.md

- issuer: Stripe
  literals: [k_live_, k_test_, whsec_]
  pattern: '\b(?:[srp]k_(?:live|test)_[A-Za-z0-9]{10,}|whsec_[A-Za-z0-9+/=]{16,})'
  example: '[sr]k_(?:live|test)_[A-Za-z0-9]{99}|whsec_[A-Za-z0-9]{32}'
  source: https://docs.stripe.com/api/authentication

- issuer: Shopify
  literals: [shpat_, shpca_, shppa_, shpss_]
  pattern: '\bsh(?:pat|pca|ppa|pss)_[a-fA-F0-9]{32,}'
  example: 'shp(?:at|ca|pa|ss)_[a-f0-9]{32}'
  source: https://shopify.dev/changelog/length-of-the-shopify-access-token-is-increasing

# Mail and chat

- issuer: SendGrid
  literals: [SG.]
  pattern: '\bSG\.[A-Za-z0-9_-]{16,}\.[A-Za-z0-9_-]{16,}'
  example: 'SG\.[A-Za-z0-9_-]{22}\.[A-Za-z0-9_-]{43}'
  source: https://github.com/sendgrid/sendgrid-nodejs/blob/05441ed40fd7/packages/client/src/classes/client.js

- issuer: Mailgun
  literals: [ey-]
  pattern: '\bkey-[a-f0-9]{32}\b'
  example: 'key-[a-f0-9]{32}'
  source: https://github.com/mailgun/mailgun-php/blob/0018d4f6ad27/README.md

- issuer: Resend
  literals: [re_]
  pattern: '\bre_[A-Za-z0-9]{8}_[A-Za-z0-9]{24}\b'
  example: 're_[A-Za-z0-9]{8}_[A-Za-z0-9]{24}'
  source: https://resend.com/docs/api-reference/api-keys/create-api-key

- issuer: Twilio
  literals: [AC0, AC1, AC2, AC3, AC4, AC5, AC6, AC7, AC8, AC9, ACa, ACb, ACc, ACd, ACe, ACf]
  pattern: '\bAC[a-f0-9]{32}\b'
  example: 'AC[a-f0-9]{32}'
  source: https://www.twilio.com/docs/glossary/what-is-a-sid

- issuer: Telegram
  literals: [':AA']
  pattern: '\b(?:bot)?([0-9]{8,17}:AA[A-Za-z0-9_-]{32,})'
  example: '[0-9]{10}:AA[A-Za-z0-9_-]{33}'

- issuer: Slack
  literals: [xox, xapp-]
  pattern: '\b(?:xox[a-z]|xapp)-[A-Za-z0-9-]{10,}'
  example: 'xox[bp]-[0-9]{12}-[0-9]{13}-[A-Za-z0-9]{24}|xapp-1-A[A-Z0-9]{10}-[0-9]{13}-[a-f0-9]{64}'
  source: https://api.slack.com/authentication/token-types

# Webhook addresses

- issuer: Slack webhooks
  literals: [s.slack.com]
  pattern: '\bhooks\.slack\.com/(?:services|workflows)/[A-Za-z0-9/]{16,}'
  example: 'hooks\.slack\.com/services/T[A-Z0-9]{10}/B[A-Z0-9]{10}/[A-Za-z0-9]{24}'
  source: https://github.com/slackapi/python-slack-sdk/blob/1e2d144ba64a/docs-src/webhook/index.rst

- issuer: Slack workflow triggers
  literals: [s.slack.com]
  pattern: '\bhooks\.slack\.com/triggers/([A-Za-z0-9/]{16,})'
  example: 'hooks\.slack\.com/triggers/T[A-Z0-9]{10}/[0-9]{13}/[a-f0-9]{32}'
  source: https://github.com/slackapi/node-slack-sdk/blob/0a47134be425/packages/webhook/src/WebhookTrigger.test.ts

- issuer: Discord webhooks
  literals: [bhooks]
  pattern: '\bdiscord(?:app)?\.com/api/(?:v[0-9]+/)?webhooks/[0-9]+/([A-Za-z0-9_-]{32,})'
  example: 'discord\.com/api/webhooks/[0-9]{19}/[A-Za-z0-9_-]{68}'
  source: https://github.com/discord/discord-api-docs/blob/00995c3ea89f/docs/topics/OAuth2.md

- issuer: Microsoft Teams webhooks
  literals: [gWebhook]
  pattern: '\boffice(?:365)?\.com/webhook(?:b2)?/[A-Za-z0-9@-]+/IncomingWebhook/([A-Za-z0-9/_-]{32,})'
  example: '[a-z]{8}\.webhook\.office\.com/webhookb2/[a-f0-9]{8}(?:-[a-f0-9]{4}){3}-[a-f0-9]{12}@[a-f0-9]{8}(?:-[a-f0-9]{4}){3}-[a-f0-9]{12}/IncomingWebhook/[a-f0-9]{32}/[a-f0-9]{8}(?:-[a-f0-9]{4}){3}-[a-f0-9]{12}'
  source: https://github.com/OfficeDev/outlook-dev-docs/blob/06797d5d343f/docs/actionable-messages/send-via-connectors.md

- issuer: Microsoft Teams workflows
  literals: ['&sig=', '?sig=']
  pattern: '/triggers/[A-Za-z0-9_]+/paths/invoke/?\?(?:[A-Za-z0-9%=&./_-]*&)?sig=([A-Za-z0-9_-]{32,})'
  example: 'prod-[0-9]{2}\.westus\.logic\.azure\.com/workflows/[a-f0-9]{32}/triggers/manual/paths/invoke\?api-version=2016-06-01&sv=1\.0&sig=[A-Za-z0-9_-]{43}'
  source: https://learn.microsoft.com/zh-cn/rest/api/logic/workflowtriggers/listcallbackurl
