//! Every public Rust path of the released versions. This file fails to compile if one is removed.
#![allow(deprecated, unused_imports, reason = "the imports are the test")]

use minikv::auth::access_key::{
    AccessKey as _, KeyStore as _, Keys as _, beginning as _, find as _,
};
use minikv::auth::acl::{Granted as _, asks_object as _, granted as _, other_owner as _};
use minikv::auth::action::Scope as _;
use minikv::auth::anonymous::admit as _;
use minikv::auth::authenticate::{
    AuthError as _, Expected as _, Head as _, MAX_SKEW as _, Payload as _, Proof as _,
    UNSIGNED_ALLOWED as _, authenticate as _, authenticate_form as _, authenticate_whole as _,
    authenticate_with_body as _,
};
use minikv::auth::basic::{authenticate as _, check as _, of_headers as _};
use minikv::auth::bearer::{
    Audience as _, authenticate as _, claimed_key as _, make as _, of_headers as _,
};
use minikv::auth::body_key::{BodyKey as _, Derivation as _};
use minikv::auth::caller::{
    Caller as _, ClientAddress as _, Override as _, RequestFacts as _, Said as _, Signature as _,
    Transport as _,
};
use minikv::auth::canonical::{
    BadUri as _, CanonicalRequest as _, decode as _, encode as _, encode_into as _, path as _,
    query as _, query_by_name as _, query_pairs as _,
};
use minikv::auth::claim::{
    Claim as _, ClaimError as _, Version as _, claimed_key as _, lasting_key as _, read as _,
    version as _,
};
use minikv::auth::facts::{
    CallFacts as _, LOCATION as _, SaidTags as _, UPLOAD_HEADERS as _, is_of_upload as _,
};
use minikv::auth::logged::{FoundBuckets as _, LoggedBucket as _};
use minikv::auth::member::{Attached as _, Member as _};
use minikv::auth::permit::{
    Action as _, BucketRules as _, Decision as _, Denied as _, REFUSED_ACTION as _,
    REFUSED_BECAUSE as _, Reason as _, Target as _, decide as _, note_refusal as _, permit as _,
};
use minikv::auth::policy::builtin::{ALL as _, Builtin as _, find as _};
use minikv::auth::policy::keys::{KEYS as _, Source as _};
use minikv::auth::policy::{
    Dialect as _, Facts as _, Kind as _, LONGEST as _, NoFacts as _, Policy as _, PolicyError as _,
    Question as _, Resource as _, Verdict as _, Who as _,
};
use minikv::auth::post_policy::{Length as _, Policy as _, PolicyError as _};
use minikv::auth::principal::{
    DEFAULT_TENANT as _, Principal as _, Role as _, account_number as _, owner_id as _,
};
use minikv::auth::public_access::PublicAccess as _;
use minikv::auth::session::{
    Credentials as _, LONGEST_BODY as _, Session as _, SessionKey as _, TooLarge as _,
    claimed_parent as _, draw_access_key as _, make as _, open as _,
};
use minikv::auth::signature_v2::{
    Claim as _, Lifetime as _, Signature as _, Target as _, authenticate as _,
    authenticate_form as _, covers as _, read as _, resources as _, text as _,
};
use minikv::auth::signature_v4::{
    ALGORITHM as _, ChunkSigner as _, EMPTY_SHA256 as _, MAX_EXPIRES as _, STREAMING_SIGNED as _,
    STREAMING_SIGNED_TRAILER as _, STREAMING_UNSIGNED_TRAILER as _, Scope as _, SignError as _,
    Signature as _, Signer as _, SigningKey as _, UNSIGNED_PAYLOAD as _,
};
use minikv::cli::client::body::{Content as _, Outgoing as _, Progress as _};
use minikv::cli::client::endpoint::Endpoint as _;
use minikv::cli::client::trust::Trust as _;
use minikv::cli::client::{Call as _, Client as _, Side as _, TOO_LARGE as _};
use minikv::cli::exit::{Exit as _, Failure as _, chain as _};
use minikv::cli::output::{Output as _, print as _, visible as _};
use minikv::cli::target::{Keys as _, Prefer as _, Target as _, TargetArgs as _, object_name as _};
use minikv::cli::{Cli as _, command as _, main as _};
use minikv::config::check::{root_credentials as _, startable as _, users as _};
use minikv::config::client_snippets::{
    Access as _, Client as _, Endpoint as _, shell_quoted as _, snippet as _,
};
use minikv::config::documented::Field as _;
use minikv::config::environment::{Environment as _, Origin as _};
use minikv::config::error::ConfigError as _;
use minikv::config::example::example as _;
use minikv::config::home::expand as _;
use minikv::config::kubernetes::is_injected as _;
use minikv::config::minio::drives::{
    agree as _, data_dir as _, named as _, only_one as _, refuse_minio_store as _,
};
use minikv::config::minio::files::{
    certificates as _, no_pair as _, pair_in as _, path_of as _, unnamed_certificates as _,
    with_variables as _,
};
use minikv::config::minio::options::Options as _;
use minikv::config::minio::table::{
    Meaning as _, OLD_KEYS as _, Row as _, TABLE as _, row_of as _, unquoted as _, value as _,
};
use minikv::config::minio::{Found as _, Ours as _, read as _, variable_of as _};
use minikv::config::network::Network as _;
use minikv::config::role::check as _;
use minikv::config::settings::{SECTIONS as _, Setting as _, settings as _};
use minikv::config::sources::{Given as _, Loaded as _, data_dir as _, load as _};
use minikv::config::telemetry::{Sampler as _, Telemetry as _};
use minikv::config::text_file::read as _;
use minikv::config::users::{
    DEMO_TENANT as _, User as _, are_text as _, check as _, is_access_key as _, is_word as _,
};
use minikv::config::value::{
    Engine as _, Fsync as _, ListenAddr as _, LogFormat as _, MinioPolicyDialect as _, Role as _,
    Secret as _, TlsMode as _,
};
use minikv::config::{
    Config as _, ConfigError as _, Engine as _, Environment as _, Fsync as _, Limits as _,
    ListenAddr as _, Loaded as _, LogFormat as _, MinioPolicyDialect as _, Network as _,
    Origin as _, Role as _, Secret as _, Store as _, Telemetry as _, TlsMode as _, User as _,
    load as _,
};
use minikv::grpc::{Services as _, is_call as _, refused as _, sent as _};
use minikv::http::access::{
    Administrator as _, Gate as _, Peer as _, admit as _, is_local as _, local_or_signed as _,
    names_this_machine as _, signed as _,
};
use minikv::http::actions::{
    OF_ALL as _, OF_ROOT as _, ROUTES as _, is_of_tenant as _, of_all_tenants as _, of_route as _,
};
use minikv::http::admin::{
    Disk as _, FailingJob as _, Group as _, Lifecycle as _, Status as _, status as _,
};
use minikv::http::audit::{record as _, search as _, verify as _};
use minikv::http::backups::{
    BackedUpGroup as _, BackedUpStore as _, BackupBegun as _, READ_ROUTE as _, ROUTE as _,
    begin as _, end as _, keep as _, read as _,
};
use minikv::http::bearer::Tokens as _;
use minikv::http::body::{Incoming as _, Upload as _};
use minikv::http::buckets::{
    AllBuckets as _, Change as _, Compression as _, Listed as _, all as _, compression as _,
    set_compression as _,
};
use minikv::http::classic_metrics::classic as _;
use minikv::http::cluster::{
    ClusterStatus as _, ClusterView as _, Copies as _, Forced as _, GroupLine as _,
    INITIAL_NODES as _, InitialQuestion as _, Introduced as _, Invitation as _, NodeChange as _,
    NodeChanged as _, NodeLine as _, StatusOptions as _, Upgraded as _, change as _,
    clock_error as _, introduce as _, replicas as _, status as _, token as _, upgrade as _,
};
use minikv::http::cluster_status::{
    ClusterStatus as _, GroupLine as _, NodeDisk as _, NodeLine as _,
};
use minikv::http::cluster_version::ClusterVersionStatus as _;
use minikv::http::console::session::{
    Claimed as _, Credentials as _, caller as _, claimed_key as _, ended as _, refused as _,
    show as _, sign_in as _, sign_out as _, token as _,
};
use minikv::http::console::{Console as _, routes as _};
use minikv::http::demo::{Demo as _, answer as _, from_this_machine as _};
use minikv::http::explain::{Question as _, explain as _};
use minikv::http::gateways::{
    GatewayDesk as _, GatewayLine as _, GatewayToken as _, GatewayTokenList as _, NotDone as _,
    Revoked as _, invite as _, left_to_nodes as _, revoke as _, tokens as _,
};
use minikv::http::health::{Check as _, Probes as _, is_ready as _, live as _, ready as _};
use minikv::http::identity::{
    AccessKeys as _, By as _, Done as _, Give as _, KeyAnswer as _, KeyEdit as _, KeyRequest as _,
    OfTenant as _, OfUser as _, Policies as _, PolicyOptions as _, TenantRequest as _,
    Tenants as _, ToUser as _, Turn as _, UserRequest as _, Users as _, access_keys as _,
    change_access_key as _, change_policy as _, change_user as _, create_access_key as _,
    create_tenant as _, create_user as _, delete_access_key as _, delete_policy as _,
    delete_tenant as _, delete_user as _, edit_access_key as _, policies as _, policy as _,
    put_policy as _, rotate_access_key as _, tenants as _, users as _,
};
use minikv::http::kv::alias::{as_call as _, in_default_bucket as _};
use minikv::http::kv::default_bucket::{DefaultBucket as _, PATH as _, routes as _};
use minikv::http::kv::told::{Told as _, Touched as _};
use minikv::http::kv::transact::{
    Batch as _, MAX_VALUES as _, Outcome as _, Results as _, Transaction as _, batch as _,
    transact as _,
};
use minikv::http::kv::watch::{Line as _, watch as _};
use minikv::http::kv::{
    Asker as _, Call as _, Item as _, Items as _, Keys as _, Lasting as _, Ranged as _,
    Refusal as _, Several as _, Written as _, answered as _, ask as _, delete as _, get as _,
    most_for as _, put as _, range as _, renew as _, several as _,
};
use minikv::http::metrics::{Metrics as _, scrape as _};
use minikv::http::node_metrics::{NodeCollector as _, Reading as _};
use minikv::http::openapi::rules::{
    BASE64 as _, KEY as _, REVISION as _, TTL as _, one_of as _, write_or_delete as _,
};
use minikv::http::openapi::{Refusal as _, Why as _, answer as _, document as _};
use minikv::http::process::Process as _;
use minikv::http::quotas::{
    AllUsage as _, Change as _, HistoryOf as _, Kind as _, Quota as _, Tenant as _,
    UsageHistory as _, UsagePoint as _, get as _, history as _, set as _, unset as _, usage as _,
};
use minikv::http::rebalance::{Leader as _, Move as _, Rebalance as _, plan as _, run as _};
use minikv::http::recover::{
    Asked as _, Group as _, PATH as _, Recovery as _, answer_for as _, plan as _, run as _,
};
use minikv::http::replication::{Begun as _, Links as _, resync as _, status as _};
use minikv::http::requests::{RequestExplained as _, RequestStep as _, explain as _};
use minikv::http::sites::{
    Deleting as _, SiteDone as _, SiteRequest as _, Sites as _, all as _, define as _, delete as _,
    test as _,
};
use minikv::http::targets::{
    Deleting as _, TargetDone as _, TargetRequest as _, Targets as _, all as _, define as _,
    delete as _, test as _,
};
use minikv::http::traced::trace as _;
use minikv::http::upkeep::{Damage as _, Task as _, Upkeep as _, begin as _, report as _};
use minikv::http::wire::{Json as _, Path as _, Query as _};
use minikv::http::{HttpState as _, refusal as _, router as _};
use minikv::kv::{
    Change as _, Check as _, Current as _, Delete as _, Event as _, EventKind as _, Events as _,
    Failed as _, Found as _, Get as _, Head as _, Item as _, KeyName as _, MAX_BATCH as _,
    MAX_KEYS as _, NOW as _, Outcome as _, Page as _, Put as _, Range as _, Refused as _,
    Renew as _, Replaces as _, Revision as _, Unread as _, Watch as _, Why as _, Write as _,
    batch as _, delete as _, ensure_default_bucket as _, get as _, head as _, parse_ttl as _,
    put as _, renew as _, ttl_of_ms as _,
};
use minikv::object::acl::{
    Acl as _, Asked as _, Canned as _, Grant as _, Grantee as _, ObjectAcl as _, Owner as _,
    Ownership as _, Permission as _, TooManyGrants as _,
};
use minikv::object::attributes::{
    Attribute as _, AttributesError as _, ObjectPart as _, PartsPage as _, parse as _,
};
use minikv::object::bucket_logging::{BucketLogging as _, LogFile as _, LogKeys as _};
use minikv::object::bucket_settings::{
    AccessSettings as _, BucketSettings as _, ObjectSettings as _,
};
use minikv::object::checksum::{
    Algorithm as _, Checksum as _, ChecksumError as _, Claims as _, Digests as _, Hasher as _,
    Kind as _, Lane as _, Running as _, hash_together as _, of_parts as _,
};
use minikv::object::complete_plan::{
    CompleteError as _, CompletePlan as _, ListedPart as _, MAX_PARTS as _, MIN_PART as _,
    StoredPart as _, WholeClaims as _, check_order as _, complete as _,
};
use minikv::object::compression::{
    BLOCK as _, BadBlock as _, Codec as _, Compression as _, Packer as _, Stretch as _,
    Tables as _, Unpacker as _, is_worth_it as _,
};
use minikv::object::conditions::{EtagList as _, IfRange as _, ReadConditions as _, Verdict as _};
use minikv::object::copy_plan::{
    CopyError as _, Directive as _, record_of_copy as _, source_range as _,
};
use minikv::object::cors::{
    CorsError as _, CorsRule as _, actual as _, asked_headers as _, check as _, preflight as _,
};
use minikv::object::dates::{
    amz_date as _, civil_date as _, dashed as _, http_date as _, parse_amz_date as _,
    parse_http_date as _, parse_rfc3339 as _, rfc3339 as _, write_log_date as _,
    write_rfc3339 as _,
};
use minikv::object::encryption::keys::{
    CustomerKey as _, CustomerKeyError as _, DataKey as _, GuardKey as _, KeyError as _,
    KeySalt as _, MasterKey as _, MasterKeyId as _, Wrapped as _,
};
use minikv::object::encryption::pieces::{
    Opener as _, PIECE as _, Sealer as _, Stretch as _, TAG as _, Unopened as _, plain_len as _,
    sealed_len as _,
};
use minikv::object::encryption::ring::{KeyRing as _, NamedKey as _, RingError as _};
use minikv::object::encryption::{
    Asked as _, AskedKms as _, BucketDefault as _, DefaultMethod as _, Encryption as _,
    EncryptionError as _, Guard as _, KmsGuard as _,
};
use minikv::object::etag::{hex as _, multipart_etag as _, quoted as _, unhex as _, unquoted as _};
use minikv::object::get_plan::{Ask as _, AskedRange as _, GetError as _, GetPlan as _};
use minikv::object::labels::{LabelError as _, Labels as _, STANDARD as _};
use minikv::object::lifecycle::check::{
    Conditions as _, Draft as _, DraftAbort as _, DraftExpiration as _, DraftFilter as _,
    DraftNoncurrent as _, LifecycleError as _, check as _,
};
use minikv::object::lifecycle::due::{DAY_MS as _, Subject as _, due_at as _, in_header as _};
use minikv::object::lifecycle::{
    Expiration as _, Filter as _, Form as _, Lifecycle as _, Noncurrent as _, Rule as _,
};
use minikv::object::listing::{MAX_PAGE as _, Naming as _, PageSize as _};
use minikv::object::lock::{
    LockError as _, default_retention as _, hold_name as _, mode_name as _, parse as _,
    parse_hold as _, parse_mode as _, retention as _,
};
use minikv::object::metadata::{
    DEFAULT_TYPE as _, MAX_BYTES as _, MetadataError as _, UserMetadata as _, decode as _,
    encode as _,
};
use minikv::object::name::{
    KV_BUCKET as _, MAX_KEY_BYTES as _, NameError as _, ObjectKey as _, check_bucket_name as _,
};
use minikv::object::nearest::nearest as _;
use minikv::object::notification::wire::{Rule as _, Rules as _, Settings as _};
use minikv::object::notification::{
    Rule as _, RuleError as _, check as _, is_target_name as _, of_settings as _, replacing as _,
};
use minikv::object::origin::{Address as _, is_address as _};
use minikv::object::public_access::PublicAccessBlock as _;
use minikv::object::put_plan::{MAX_BODY as _, PutPlan as _, TooLarge as _};
use minikv::object::record::{
    ContentHeaders as _, ListedRecord as _, ObjectRecord as _, PartRecord as _, RecordError as _,
    UploadRecord as _, header_text as _,
};
use minikv::object::redact::redact as _;
use minikv::object::replica::{
    HEADER as _, NAME as _, Origin as _, is_replica as _, is_tagged_replica as _,
    without_mark as _, without_mark_tag as _,
};
use minikv::object::replication::wire::{Replication as _, Rule as _, Settings as _};
use minikv::object::replication::{
    Destination as _, Replication as _, Rule as _, RuleError as _, check as _, rule_for as _,
};
use minikv::object::requester::{Requester as _, WriteMethod as _};
use minikv::object::s3_event::{EventName as _, KeyForm as _, S3Event as _, is_event as _};
use minikv::object::span::{parse as _, text as _};
use minikv::object::tags::{TagError as _, Tagged as _, Tags as _};
use minikv::object::text::{Syntax as _, TextError as _, read as _};
use minikv::object::token::{Listing as _, TokenKey as _};
use minikv::ops::access_logs::{AccessLogs as _, run as _};
use minikv::ops::replication::{
    Configured as _, FailedVersion as _, LEADS_TO as _, LinkLine as _, Replicated as _,
    Replications as _, Resync as _, STORE as _, delete_bucket_replication as _,
    get_bucket_replication as _, links as _, put_bucket_replication as _, run as _,
    start_resync as _,
};
use minikv::ops::{
    Abort as _, AbortMultipartUpload as _, Asked as _, Begin as _, BucketEncryption as _,
    BucketsPage as _, Changes as _, CompleteMultipartUpload as _, CompleteReply as _,
    CopyObject as _, CopyReply as _, CopySource as _, CreateBucketCall as _,
    CreateMultipartUpload as _, CreateUploadReply as _, DefaultBucket as _, DeleteObject as _,
    DeleteObjects as _, DeleteOutcome as _, DeleteReply as _, DeleteTarget as _, Endless as _,
    Explained as _, GetObject as _, GetObjectAttributes as _, GetReply as _, Item as _,
    KeyCheck as _, KeyMust as _, KeyWrite as _, LEADS_TO as _, ListBuckets as _, ListObjects as _,
    ListParts as _, ListUploads as _, ListVersions as _, ListedDetails as _, MAX_ITEMS as _,
    MAX_VALUE_BYTES as _, Marker as _, Missing as _, ObjectAttributes as _, ObjectChange as _,
    ObjectHead as _, ObjectLine as _, ObjectWatch as _, ObjectsReply as _, OpContext as _,
    OpError as _, PartCopyReply as _, PartLine as _, PartReply as _, PartsReply as _,
    PutObject as _, PutReply as _, Quota as _, Quotaed as _, RangeLine as _, RangeObjects as _,
    RangeReply as _, RenewObject as _, STORE as _, Start as _, Transact as _, TransactError as _,
    UploadLine as _, UploadPart as _, UploadPartCopy as _, UploadsReply as _, Validator as _,
    VersionLine as _, VersionName as _, VersionRef as _, VersionsReply as _, WatchObjects as _,
    WatchToken as _, all_buckets as _, change_bucket_tagging as _, check as _, cors_rules as _,
    defaults_to_kv as _, delete_bucket_policy as _, delete_bucket_replication as _,
    get_bucket_acl as _, get_bucket_compression as _, get_bucket_cors as _,
    get_bucket_encryption as _, get_bucket_lifecycle as _, get_bucket_logging as _,
    get_bucket_notification as _, get_bucket_policy as _, get_bucket_policy_status as _,
    get_bucket_replication as _, get_bucket_tagging as _, get_object_acl as _,
    get_object_legal_hold as _, get_object_lock_configuration as _, get_object_retention as _,
    get_ownership_controls as _, get_public_access_block as _, private_default_bucket as _,
    public_buckets as _, put_bucket_acl as _, put_bucket_compression as _, put_bucket_cors as _,
    put_bucket_encryption as _, put_bucket_lifecycle as _, put_bucket_logging as _,
    put_bucket_notification as _, put_bucket_policy as _, put_bucket_replication as _,
    put_bucket_tagging as _, put_bucket_versioning as _, put_object_acl as _,
    put_object_legal_hold as _, put_object_lock_configuration as _, put_object_retention as _,
    put_ownership_controls as _, put_public_access_block as _, put_quota as _, random_key as _,
    range_objects as _, usage as _, usage_of_tenants as _,
};
use minikv::outbound::address::{AddressError as _, TargetUrl as _, check as _};
use minikv::outbound::client::{
    Client as _, Connector as _, Outgoing as _, SendError as _, Tls as _, resolve as _, whole as _,
};
use minikv::outbound::lane::{Counts as _, Lane as _, Receiver as _};
use minikv::outbound::progress::{Progress as _, Told as _, all as _, read as _, write as _};
use minikv::outbound::proxy::{Proxies as _, Proxy as _};
use minikv::outbound::retry::{Backoff as _, RetryPolicy as _, Transient as _};
use minikv::outbound::site::{NewSite as _, Site as _, SiteError as _, SiteLine as _};
use minikv::outbound::stall::{Activity as _, ResponseBody as _};
use minikv::outbound::store::{
    Answer as _, Ask as _, Credentials as _, Keys as _, Store as _, StoreError as _,
};
use minikv::outbound::tenants::AllowedTenants as _;
use minikv::outbound::trust::Trusted as _;
use minikv::outbound::xml::{Element as _, escaped as _, url_decoded as _};
use minikv::outbound::{Delivered as _, Outbound as _, TargetLine as _, TestError as _};
use minikv::s3::ApiName as _;
use minikv::s3::audited::{
    Asked as _, Auditor as _, Changed as _, Deletion as _, Ended as _, Who as _, named as _,
};
use minikv::s3::aws_chunked::Decoder as _;
use minikv::s3::copy_source::SourceName as _;
use minikv::s3::error::{ErrorCode as _, WireError as _, name_region as _, refusal as _};
use minikv::s3::form_body::{
    Fields as _, Form as _, FormError as _, MAX_FIELDS as _, boundary as _,
};
use minikv::s3::header_rules::{
    MAX_HEADER_BYTES as _, check as _, check_supported as _, find as _, join as _,
};
use minikv::s3::host::Hosts as _;
use minikv::s3::inputs::{
    Empty as _, FIELDS as _, HEADERS as _, PARAMETERS as _, parameter as _, settle as _,
    settle_form as _,
};
use minikv::s3::log_line::{Head as _, Line as _, Secured as _, operation as _};
use minikv::s3::minio_admin::sealed::{Sealed as _, Unreadable as _, seal as _};
use minikv::s3::minio_admin::{AdminPort as _, Recorded as _, answer as _, call as _};
use minikv::s3::reply_body::ReplyBody as _;
use minikv::s3::request_body::{
    ClientBody as _, Leftover as _, RequestBody as _, StdError as _, client_body as _,
};
use minikv::s3::request_id::RequestId as _;
use minikv::s3::request_xml::{
    Element as _, malformed as _, plain as _, read as _, refused as _, without as _,
};
use minikv::s3::route::{
    Place as _, Route as _, admit as _, carries_object as _, no_operation as _, with_methods as _,
};
use minikv::s3::service::{S3Options as _, S3Service as _};
use minikv::serve::admission::{Admission as _, Place as _};
use minikv::serve::banner::{Banner as _, Ready as _};
use minikv::serve::body::{BodyError as _, ClientBody as _, Held as _};
use minikv::serve::cluster::ClusterNode as _;
use minikv::serve::cluster::address::{
    AddressError as _, listen_addr as _, own_address as _, parse_address as _, parse_node as _,
    parse_peer as _,
};
use minikv::serve::cluster::desk::{AUTHORITY as _, Desk as _, DeskError as _, authority as _};
use minikv::serve::cluster::gateway_tokens::{
    TokenList as _, TokensError as _, add as _, follow as _, read as _, revoke as _,
};
use minikv::serve::cluster::initial::{
    InitialError as _, Introduction as _, Met as _, Port as _, Said as _, meet as _, seal as _,
};
use minikv::serve::cluster::member_file::{MemberFile as _, blocks as _, path as _};
use minikv::serve::cluster::membership::{Member as _, MemberError as _, of as _, stored as _};
use minikv::serve::cluster::ring::{SharedRingError as _, follow as _, read as _, share as _};
use minikv::serve::cluster::token::{
    Admits as _, JoinToken as _, TokenError as _, VALID_SECONDS as _, parse_join as _,
};
use minikv::serve::cluster::waiting::for_majority as _;
use minikv::serve::connection::{Handler as _, run as _};
use minikv::serve::credentials::{CredentialsFile as _, path as _, read as _, write as _};
use minikv::serve::descriptors::raise_limit as _;
use minikv::serve::error::ServeError as _;
use minikv::serve::holder::of as _;
use minikv::serve::http_port::HttpPort as _;
use minikv::serve::keyring::{
    FIRST_KEY as _, KeyringError as _, change as _, check as _, is_named as _, new_key as _,
    open as _, path as _, read as _, watch as _,
};
use minikv::serve::listener::{Crowd as _, bind as _, serve as _};
use minikv::serve::logging::start as _;
use minikv::serve::measure::{Measure as _, Measured as _};
use minikv::serve::node_options::node_options as _;
use minikv::serve::reload::{Hangups as _, ReadAgain as _, Reload as _};
use minikv::serve::s3_port::S3Port as _;
use minikv::serve::service_manager::{keep_alive as _, ready as _, stopping as _};
use minikv::serve::shutdown::{Phase as _, Signals as _, Stop as _, Stopper as _, stopper as _};
use minikv::serve::socket::Socket as _;
use minikv::serve::stopped::{Stopped as _, StoppedError as _, serve as _};
use minikv::serve::timeouts::{Activity as _, InRequest as _, Timeout as _};
use minikv::serve::tls::authority::{
    Authority as _, AuthorityError as _, LEAF_DAYS as _, names as _,
};
use minikv::serve::tls::current::CurrentCertificate as _;
use minikv::serve::tls::pair::{Pair as _, PairError as _, certificates as _};
use minikv::serve::tls::renew::{Source as _, SourceError as _, Watched as _, now as _};
use minikv::serve::tls::{Tls as _, is_http2 as _, provider as _, secured as _};
use minikv::serve::users::known::{All as _, Known as _, path as _, read as _, write as _};
use minikv::serve::users::lost::{Lost as _, check as _};
use minikv::serve::users::{Users as _, UsersError as _};
use minikv::serve::whole_file::write as _;
use minikv::serve::{ServeError as _, run as _};
use minikv::store::lifecycle::Calendar as _;
use minikv::store::payload::{Loan as _, Payload as _, PayloadError as _, Source as _};
use minikv::store::{
    AccountId as _, Bucket as _, BucketId as _, BucketLock as _, Change as _, ChangeCause as _,
    ChangeFilter as _, ChangeKind as _, ChangesError as _, Check as _, Coding as _, Completed as _,
    Conditions as _, Content as _, CreateBucket as _, CreateBucketError as _, Credentials as _,
    DefaultRetention as _, Deleted as _, FeedToken as _, Followed as _, Follower as _,
    Hashing as _, IntakeError as _, KeyChange as _, KvError as _, Limit as _, ListItem as _,
    ListPoint as _, ListRequest as _, Lock as _, LockChange as _, LockMode as _,
    MAX_INLINE_TOGETHER as _, Must as _, NewContent as _, NewPart as _, NewVersion as _, Part as _,
    Parts as _, Period as _, Recheck as _, Refusal as _, Retention as _, Revision as _, Room as _,
    Scanned as _, ScannedUploads as _, Stage as _, Store as _, Stored as _, Taken as _,
    TenantId as _, TenantUsage as _, TransactWrite as _, Unpacked as _, Unsealed as _, Upload as _,
    UploadId as _, UploadsItem as _, UploadsRequest as _, Usage as _, Version as _, VersionId as _,
    VersionSelector as _, Versioning as _, Written as _,
};
use minikv::tenancy::audit::batch::{
    Head as _, Link as _, Name as _, Packed as _, Unreadable as _, lines as _, open as _,
};
use minikv::tenancy::audit::objects::{Backwards as _, page as _, put as _, read as _};
use minikv::tenancy::audit::record::{
    Affected as _, Identity as _, Lines as _, Parameters as _, Record as _, Traffic as _, cut as _,
    is_read as _,
};
use minikv::tenancy::audit::retention::Keep as _;
use minikv::tenancy::audit::search::{Found as _, MAX_LAST as _, Search as _, seen_by as _};
use minikv::tenancy::audit::verify::Verified as _;
use minikv::tenancy::audit::{Audit as _, BUCKET as _, own_bucket as _};
use minikv::tenancy::bucket::BucketRef as _;
use minikv::tenancy::history::{
    History as _, Point as _, STEP as _, Sample as _, Stored as _, Whose as _,
};
use minikv::tenancy::identity::access_keys::{KeyChange as _, MadeKey as _, NewKey as _};
use minikv::tenancy::identity::change::{ChangeError as _, Life as _, UserRef as _};
use minikv::tenancy::identity::last_used::LastUsed as _;
use minikv::tenancy::identity::list::{
    KeyLine as _, PolicyDocument as _, PolicyLine as _, TenantLine as _, UserLine as _,
};
use minikv::tenancy::identity::rights::Rights as _;
use minikv::tenancy::identity::rows::{
    ALL_TENANTS as _, Key as _, PolicyRow as _, User as _, access_key as _, encode as _,
    key_of as _, keys as _, policies as _, policy as _, policy_key as _, user as _, user_key as _,
    users as _,
};
use minikv::tenancy::identity::sealed::{SealError as _, Sealed as _};
use minikv::tenancy::identity::sessions::{NewSession as _, SessionError as _};
use minikv::tenancy::identity::subject::{Known as _, Subject as _};
use minikv::tenancy::identity::users::NewUser as _;
use minikv::tenancy::identity::{Identities as _, NotConfirmed as _, SharedRing as _};
use minikv::tenancy::rates::{RateLimits as _, Rates as _, TooFast as _};
use minikv::tenancy::tenant::{
    TenantSettings as _, directory_name as _, is_system as _, own_name as _,
};
use minikv::trace::{
    Counts as _, Handled as _, KEPT as _, MESSAGE as _, Memory as _, Named as _, Requests as _,
    Span as _,
};
use minikv_core::engine::block::{
    BadBlock as _, BlockKind as _, HEADER as _, RunId as _, crc32c as _, peek as _, seal as _,
    u32_at as _, u64_at as _, unseal as _,
};
use minikv_core::engine::block_cache::{
    BlockCache as _, CacheStats as _, Cached as _, FileId as _,
};
use minikv_core::engine::budget::{BudgetShare as _, OverlayBudget as _};
use minikv_core::engine::damage::{
    DamageList as _, DamagedFile as _, RepairedFile as _, damaged as _,
};
use minikv_core::engine::database_engine::{DatabaseEngine as _, DatabaseOptions as _};
use minikv_core::engine::digest::{delta as _, recompute as _, row_hash as _};
use minikv_core::engine::export::{Export as _, ExportedFile as _};
use minikv_core::engine::filter::{KeyHash as _, build as _, may_hold as _};
use minikv_core::engine::incoming::{IncomingCheckpoint as _, ReceivedCheckpoint as _};
use minikv_core::engine::manifest::{
    CURRENT as _, Current as _, FORMAT as _, Manifest as _, StoreKind as _,
};
use minikv_core::engine::memory::Memory as _;
use minikv_core::engine::merge::{
    Merger as _, RateLimit as _, Size as _, choose as _, merged as _,
};
use minikv_core::engine::merged::{Merged as _, Source as _};
use minikv_core::engine::native::Native as _;
use minikv_core::engine::overlay::{Layer as _, Moment as _, Overlay as _};
use minikv_core::engine::place_key::PlaceKey as _;
use minikv_core::engine::place_ledger::{LiveBytes as _, PlaceLedger as _};
use minikv_core::engine::places::{ItemsOfSegments as _, Places as _, PlacesView as _};
use minikv_core::engine::repair::ScrubPosition as _;
use minikv_core::engine::row::{Row as _, shared_prefix as _};
use minikv_core::engine::rows::{
    Rows as _, RowsBuilder as _, RowsCursor as _, put_varint as _, take_varint as _,
};
use minikv_core::engine::run::{
    FOOTER_BODY as _, FOOTER_LEN as _, FORMAT as _, Run as _, RunMeta as _,
};
use minikv_core::engine::run_cursor::RunCursor as _;
use minikv_core::engine::run_set::RunSet as _;
use minikv_core::engine::run_store::{
    BytesWritten as _, IfMissing as _, RunStore as _, StoreOptions as _,
};
use minikv_core::engine::run_writer::{BLOCK_TARGET as _, RowSource as _, RunWriter as _};
use minikv_core::engine::skip_scan::SkipScan as _;
use minikv_core::engine::sled_table::{Sled as _, SledError as _};
use minikv_core::engine::table::{Change as _, Database as _, Table as _};
use minikv_core::engine::tree::{Tree as _, TreeCursor as _};
use minikv_core::engine::{
    Batch as _, BeforeDurable as _, CheckpointInfo as _, Engine as _, EngineError as _,
    RowIter as _, View as _,
};
use minikv_core::env::Env as _;
use minikv_core::env::clock::{
    Elapsed as _, Instant as _, Sleep as _, Timeout as _, now as _, sleep as _, sleep_until as _,
    timeout as _, timeout_at as _, wall_ms as _,
};
use minikv_core::env::disk::{
    DirEntry as _, DirLock as _, Disk as _, File as _, MemoryDisk as _, Open as _, RealDisk as _,
    Space as _,
};
use minikv_core::env::net::{Alone as _, KnownPeer as _, Lane as _, Net as _, NotSent as _};
use minikv_core::env::random::{Generator as _, below as _, fill as _, generator as _, u64 as _};
use minikv_core::env::runtime::EnvRuntime as _;
use minikv_core::env::sim::{
    Active as _, Choice as _, Crashed as _, Delivery as _, Entered as _, Fate as _, Fault as _,
    Killed as _, Latency as _, NetworkConditions as _, Op as _, OpKind as _, Scope as _,
    SentMessage as _, Sim as _, SimDisk as _, SimNet as _, Unsynced as _, enter as _,
    outside_scopes as _, run as _, run_traced as _, set_wall_offset_ms as _, take_panics as _,
};
use minikv_core::env::task::{
    JoinError as _, JoinHandle as _, blocking as _, spawn as _, spawn_thread as _, yield_now as _,
};
use minikv_core::ids::{
    BucketId as _, ChunkId as _, GroupId as _, NodeId as _, PayloadId as _, StageId as _,
    TenantId as _, TxnId as _, UploadId as _, VShard as _, VersionId as _,
};
use minikv_core::jobs::{
    Job as _, JobError as _, JobFailure as _, JobStatus as _, Jobs as _, Progress as _,
    Schedule as _,
};
use minikv_core::kv::{
    AccessKey as _, AccountId as _, BLOCKED_ENCRYPTION as _, Bucket as _, BucketLock as _,
    BucketUsage as _, ByteRange as _, Change as _, ChangeCause as _, ChangeFilter as _,
    ChangeKind as _, Changed as _, ChangesError as _, ChangesPage as _, Check as _,
    ClusterVersion as _, Completed as _, Conditions as _, ContentStream as _, CreateBucket as _,
    CreateBucketError as _, Credentials as _, DefaultRetention as _, Deleted as _,
    EngineError as _, FeedPosition as _, FeedToken as _, IdentityChange as _, IdentityView as _,
    KeyChange as _, Kv as _, KvError as _, Limit as _, ListItem as _, ListPage as _,
    ListPoint as _, ListRequest as _, Lock as _, LockChange as _, LockMode as _,
    MAX_INLINE_TOGETHER as _, Must as _, NewContent as _, NewPart as _, NewVersion as _,
    ORIGINS as _, POLICY_DIALECTS as _, Part as _, Parts as _, Period as _, Recheck as _,
    Refusal as _, Retention as _, Revision as _, Room as _, SharedRow as _, SharedSecret as _,
    SharedTable as _, StageWriter as _, Staged as _, TENANT_DESTINATIONS as _, Tenant as _,
    TenantUsage as _, TransactWrite as _, Upload as _, UploadId as _, UploadsItem as _,
    UploadsPage as _, UploadsRequest as _, Usage as _, Version as _, VersionId as _,
    VersionSelector as _, Versioning as _, Written as _,
};
use minikv_core::log::{
    Ack as _, Cause as _, CompleteUpTo as _, Damage as _, DamageScope as _, EntryPart as _,
    FSYNC_BOUNDS as _, FileCheck as _, FoundItem as _, Frame as _, FsyncPolicy as _,
    GroupDamage as _, Hold as _, IfRecordsLost as _, Item as _, Liveness as _, Log as _,
    LogEntry as _, LogError as _, LogId as _, LogOptions as _, LogState as _, LostSegment as _,
    Moved as _, OverlayLoan as _, Permit as _, Place as _, Position as _, ReadError as _,
    Recovered as _, Room as _, ScrubbedEntries as _, SegmentFault as _, SegmentInfo as _,
    Stream as _, StreamEnd as _, StreamMetrics as _, WriteKind as _, WrittenItems as _,
    give_up_ballast as _,
};
use minikv_core::node::backup::{
    Moment as _, Needed as _, Restore as _, RestoreError as _, needed_by as _, spaces_of as _,
};
use minikv_core::node::{
    Cluster as _, ClusterError as _, ClusterNode as _, ClusterVersion as _, DamageReport as _,
    DiskOverview as _, EngineKind as _, Founders as _, FsyncPolicy as _, Gateway as _,
    GatewayTokens as _, GroupOverview as _, GroupSessions as _, GroupStatus as _, Handover as _,
    Joining as _, Limits as _, LostEntry as _, MemberRole as _, Move as _, Node as _,
    NodeMetrics as _, NodeOptions as _, NodeOverview as _, NodeState as _, NodeStatus as _,
    Overview as _, Phase as _, Presence as _, Rebalance as _, RecoverError as _,
    RecoveredGroup as _, Recovery as _, RecoveryPlan as _, RecoveryRefused as _,
    ReplicaStatus as _, ScrubCounts as _, StartError as _, StoredNode as _, Upkeep as _,
    UpkeepReport as _, VersionStatus as _, lock as _, recover_all as _, stored_node as _,
};
use minikv_core::planted::{PLANTED as _, VARIABLE as _};
use minikv_core::skipped::report as _;
use minikv_core::state::answer::{
    Answer as _, Completed as _, Done as _, TryAgain as _, bucket_of_row as _,
    versioning_of_row as _, versioning_to_row as _,
};
use minikv_core::state::apply::{
    Applied as _, ApplyError as _, Dropped as _, GroupContext as _, MAX_OPERATIONS as _, apply as _,
};
use minikv_core::state::cluster_version::{
    BLOCKED_ENCRYPTION as _, CHANGES as _, ClusterVersion as _, DEALS as _, KEY as _, ORIGINS as _,
    POLICY_DIALECTS as _, REPLACES_TAGS as _, REVISIONS as _, TABLE as _, TENANT_DESTINATIONS as _,
    TIMERS as _, UNCOVERED as _, VersionRow as _, needed_by as _,
};
use minikv_core::state::deal::{Closed as _, Shares as _, share_out as _};
use minikv_core::state::entry::{
    Body as _, Entry as _, Frame as _, NotTaken as _, Taken as _, conditions as _, crc64 as _,
    decode as _, encode as _, inline as _, new_version as _, staged as _, with_time as _,
};
use minikv_core::state::identity::{TABLE as _, VERSION as _};
use minikv_core::state::intent::{TxnRef as _, TxnState as _, txn_id as _, txn_name as _};
use minikv_core::state::keys::{
    DIRECTORY_SPACE as _, GROUP_SPACE as _, KeyRange as _, UploadName as _,
    all_missing_copies as _, all_of_vshard as _, all_open_uploads as _, bucket as _,
    bucket_name as _, buckets as _, change as _, changes_from as _, cluster as _, counters as _,
    credential as _, credentials as _, current as _, currents as _, deal as _, deals as _,
    directory_bucket as _, directory_buckets as _, directory_tenant as _, directory_tenants as _,
    everything as _, feed as _, free as _, free_upload as _, free_uploads as _, frees_from as _,
    identity as _, just_after as _, members as _, missing_copies as _,
    missing_copies_of_stage as _, missing_count as _, missing_counts as _, node as _, nodes as _,
    older as _, olders as _, olders_of_key as _, opaque as _, opaques as _, opaques_of as _,
    open_upload as _, open_uploads as _, open_uploads_of_key as _, parse_bucket as _,
    parse_change as _, parse_credential as _, parse_current as _, parse_deal as _, parse_free as _,
    parse_missing_copies as _, parse_missing_count as _, parse_older as _, parse_open_upload as _,
    parse_part as _, parse_placement as _, parse_push as _, parse_session as _, parse_stage as _,
    parse_tenant as _, parse_timer as _, parse_vshard as _, part as _, parts as _, placement as _,
    placements as _, prepared as _, prepareds as _, push as _, pushes as _, result as _,
    results as _, session as _, sessions as _, share_of_chunks as _, share_of_payload as _,
    share_of_upload as _, stage as _, stages as _, successor as _, tenant as _, tenant_name as _,
    tenants as _, the_group as _, timer as _, timers as _, txn as _, txns as _, upload as _,
    vshard as _, vshard_home as _, vshard_homes as _, vshards as _,
};
use minikv_core::state::list_merge::{Merge as _, Next as _, covers_all as _};
use minikv_core::state::list_uploads::page as _;
use minikv_core::state::list_versions::page as _;
use minikv_core::state::read::{
    Decisions as _, Facts as _, FeedPage as _, FeedRead as _, FreeItem as _, LifecyclePage as _,
    LifecyclePosition as _, Lookup as _, OpenStage as _, OpenUpload as _, OwnedVshard as _,
    PartContent as _, PreparedPart as _, Reference as _, StoredContent as _, TxnRecord as _,
    UploadState as _, account as _, bucket_by_id as _, bucket_by_name as _, bucket_usage as _,
    buckets as _, chunks_missing_on as _, closed_accounts as _, closing as _, cluster as _,
    contents_of_row as _, credential as _, credentials as _, deal as _, deals as _,
    deleted_buckets_in_use as _, end_of_feed as _, facts as _, facts_to_push as _,
    feed_needs_upgrade as _, free_list as _, has_deals as _, has_free_uploads as _,
    has_missing_copies as _, has_timer as _, holds as _, identity as _, incarnation as _,
    is_upload_open as _, lifecycle_page as _, lifecycle_uploads as _, member_since as _,
    members as _, missing_copies as _, missing_copies_after as _, missing_copies_by_node as _,
    missing_copies_of_stage as _, missing_count as _, next_bucket as _, nodes as _,
    object_of_row as _, opaque as _, opaques as _, open_uploads as _, part_contents as _,
    parts as _, parts_of_version as _, placement as _, placements as _, prepared as _,
    prepareds as _, pushes as _, references_of_all_vshards as _, references_of_free_list as _,
    references_of_row as _, references_of_vshard as _, session as _, sessions as _, stage as _,
    stages as _, tenant as _, tenant_usage as _, tenant_usages as _, tenants as _,
    timers_after as _, txn as _, txns as _, unreleased_bytes as _, usages as _, version as _,
    vshard as _, vshard_homes as _, vshards as _,
};
use minikv_core::state::replicas::Replicas as _;
use minikv_core::state::session::WINDOW as _;
use minikv_core::state::transact::MAX_ITEMS as _;
use minikv_core::steps::{
    Line as _, Recording as _, Step as _, Waiting as _, Waits as _, begin as _, note as _,
    number as _, recorded as _, recorded_once as _, waited as _, waits as _,
};
use minikv_core::txn::coordinator::{
    BlockingTxn as _, Coordinator as _, Event as _, Outcome as _, Reaction as _, Step as _,
};
use minikv_core::txn::participant::Vote as _;
use minikv_core::txn::recovery::{Known as _, Next as _, next_step as _};
use minikv_core::types::content::{
    ChunkRun as _, Content as _, Copies as _, Holders as _, Malformed as _, group_of as _,
    payload_of_row as _, upload_name as _, vshard_of as _,
};
use minikv_core::types::lifecycle::{
    Due as _, Lifecycle as _, LifecycleCounts as _, Rank as _, Rules as _, StoredVersion as _,
    UnreadableRules as _,
};
use minikv_core::types::{
    AccessKey as _, AccountId as _, Bucket as _, BucketLock as _, BucketUsage as _, ByteRange as _,
    Change as _, ChangeCause as _, ChangeFilter as _, ChangeKind as _, ChangesError as _,
    ChangesPage as _, Check as _, Completed as _, Conditions as _, ContentStream as _,
    CreateBucket as _, CreateBucketError as _, Credentials as _, DefaultRetention as _,
    Deleted as _, FeedPosition as _, FeedToken as _, IdentityChange as _, KeyChange as _,
    KvError as _, Limit as _, ListItem as _, ListPage as _, ListPoint as _, ListRequest as _,
    Lock as _, LockChange as _, LockMode as _, Must as _, NewContent as _, NewPart as _,
    NewVersion as _, Part as _, Parts as _, Period as _, Refusal as _, Retention as _,
    Revision as _, Room as _, SharedRow as _, SharedSecret as _, SharedTable as _, Staged as _,
    Tenant as _, TenantUsage as _, TransactWrite as _, Upload as _, UploadId as _,
    UploadsItem as _, UploadsPage as _, UploadsRequest as _, Usage as _, Version as _,
    VersionId as _, VersionSelector as _, Versioning as _, Written as _,
};
