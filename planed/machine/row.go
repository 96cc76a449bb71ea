// Package machine defines what the plane stores about one machine, and how check-ins, admissions, edits and
// deletions affect that record. Its functions are pure: they do no I/O and read no clock. A store loads a Row,
// calls one method, and writes the Row and the returned audit events in one transaction. All decisions are made
// here, so every store behaves the same.
//
// Three facts stay separate. Presence is computed from the age of the last check-in on every read. Lifecycle
// depends on what the machine last said and whether it kept checking in. Readiness depends on the blockers that it
// last reported. No prediction is stored, such as the time of the next check-in (R12).
//
// The package must not know about HTTP, stores, secrets or network addresses. What a machine reports about itself is
// for display and proves nothing (R13).
package machine

import (
	"crypto/sha256"
	"encoding/base64"
	"errors"
	"maps"
	"slices"
	"time"

	"fleet.example/fleet/core/protocol/wire"
	"fleet.example/fleet/core/secret"
	"fleet.example/fleet/core/text/naming"
	"fleet.example/fleet/planed/audit"
	"fleet.example/fleet/planed/machinecred"
	"fleet.example/fleet/planed/rightschange"
)

// NamedBy records who chose a display name.
type NamedBy string

const (
	NamedByNobody  NamedBy = ""
	NamedByMachine NamedBy = "machine" // the name is the first usable host name that the machine reported
	NamedByPerson  NamedBy = "person"  // a person chose the name, so reported host names never override it
	// NameWasTaken marks a machine that stays unnamed until a person names it, because another machine had the name that it suggested.
	NameWasTaken NamedBy = "taken"
)

// Row is everything that the plane stores about a machine.
type Row struct {
	ID               string
	Owner            string // a person's name
	Name             string
	NamedBy          NamedBy
	NeedsFreeName    bool // the machine must not adopt a name that another machine has
	Labels           map[string]string
	Replaced         *wire.Replacement // set while the machine has the label replaced-by
	AdmittedAt       time.Time
	AdvanceAdmission AdvanceAdmission
	// IsUnfinished is true from an approval on the web, which gives no workstation the machine's encryption key, until there is
	// evidence that one can reach the machine: it runs an order, or gets a member list. It is only for display.
	IsUnfinished        bool
	InstallationDigest  secret.Digest
	Credential          machinecred.Row
	CredentialIssuedAt  time.Time // when the current generation was admitted or first used
	CredentialStagedAt  time.Time // when the next credential generation was staged; zero if none is pending
	CredentialRevivedAt time.Time // see ReviveCredential; zero once the machine has rotated again
	CertExpiresAt       time.Time // when the latest certificate expires; zero without mutual TLS
	Reported            Reported
	PendingRequests     PendingRequests
	LastCheckIn         time.Time // zero before the first check-in. Saved with a delay, so a crash can lose the latest value
	StaleSecretSeenAt   time.Time // when a superseded secret was last presented. Only in memory, so a restart forgets it
	BarredBearerSeenAt  time.Time // when the machine last sent its secret although it must use mutual TLS. Not persisted
	// CloneSuspected is true if two machines seem to share this identity. A credential rotation or readmission
	// clears the flag, because afterwards only one of the machines can authenticate. See recordNewCredential for an exception.
	CloneSuspected bool
	// GateTokenVersion is the version of the gate token that was last presented, 0 for none.
	GateTokenVersion int64
	RetiringGateUses RetiringUses
	// MaterialVersions contains the versions of the plane's URL and trust roots that the machine last reported.
	MaterialVersions                   MaterialVersions
	RetiringURLUses, RetiringTrustUses RetiringUses
	Deleted                            *Deletion
	WaitingOrders, ClaimedOrders       int // numbers of waiting and claimed orders. Only in memory
}

// MaterialVersions contains a machine's versions of the two signed materials: the plane's URL and the trust roots. A
// version is 0 if the machine has none. The machine reports these versions itself. They are not verified,
// because a false report affects only that machine.
type MaterialVersions struct {
	URL   int64 `json:"url,omitempty"`
	Trust int64 `json:"trust,omitempty"`
}

// maxReportedVersion is the highest URL or trust-root version that a machine may report.
const maxReportedVersion = 1<<31 - 1

// materialVersionsOf extracts the URL and trust-root versions from the version map in a check-in.
func materialVersionsOf(have map[string]int64) MaterialVersions {
	bound := func(v int64) int64 {
		if v < 0 || v > maxReportedVersion {
			return 0
		}
		return v
	}
	return MaterialVersions{bound(have[wire.MaterialURL]), bound(have[wire.MaterialTrust])}
}

// MaterialVersion returns the version of the given material that the machine last presented.
func (r *Row) MaterialVersion(kind string) int64 {
	switch kind {
	case wire.MaterialURL:
		return r.MaterialVersions.URL
	case wire.MaterialTrust:
		return r.MaterialVersions.Trust
	}
	return r.GateTokenVersion
}

// RetiringUsesOf returns how often, and when, the machine used the old version of a material during its rotation.
func (r *Row) RetiringUsesOf(kind string) RetiringUses {
	switch kind {
	case wire.MaterialURL:
		return r.RetiringURLUses
	case wire.MaterialTrust:
		return r.RetiringTrustUses
	}
	return r.RetiringGateUses
}

// RetiringUses counts how often a machine has used the version that a rotation is replacing. Like LastCheckIn, it is
// persisted with a delay.
type RetiringUses struct {
	Count  int64
	LastAt time.Time // zero if the version has not been used
}

// Reported is what the machine last reported about itself. Stores persist it as JSON, and the API returns the embedded
// wire types unchanged. To add a field, you therefore only need to edit core/protocol/wire and Row.copyReport, and to increment
// bodyFormat.
type Reported struct {
	AgentInstance    string     `json:"instance,omitempty"` // identifies one run of agentd
	CheckInSeq       uint64     `json:"seq,omitempty"`      // sequence number of the last check-in that changed the row; resets when agentd restarts
	BodyDigest       BodyDigest `json:"body,omitzero"`
	SaidLifecycle    string     `json:"said,omitempty"` // "" (never), wire.ReportedRunning or wire.ReportedStopping
	StopReason       string     `json:"reason,omitempty"`
	LifecycleSince   time.Time  `json:"since,omitzero"` // when SaidLifecycle or StopReason last changed
	BootID           string     `json:"boot,omitempty"`
	Boots            int64      `json:"boots,omitempty"`        // the last wire.CheckBody.BootCount other than 0
	CountedBootID    string     `json:"counted_boot,omitempty"` // the BootID that came with Boots
	DiskForgotWrites bool       `json:"forgot,omitempty"`       // see wire.CheckAnswer.DiskForgotBoot
	wire.MachineAgent
	Blockers              []wire.Blocker        `json:"blockers,omitempty"`
	ProbedAt              time.Time             `json:"probed_at,omitzero"`     // zero until a check-in reports readiness
	Signers               []string              `json:"signers,omitempty"`      // fingerprints of the keys whose orders the machine accepts
	SignerKinds           *wire.SignerKinds     `json:"signer_kinds,omitempty"` // nil if the agent does not tell them
	ProbesStale           bool                  `json:"stale,omitempty"`        // agentd has restarted since ProbedAt
	Capacity              *wire.Capacity        `json:"capacity,omitempty"`
	Facts                 map[string]string     `json:"facts,omitempty"`
	Releases              []wire.MachineRelease `json:"releases,omitempty"`
	FormerReleases        []wire.MachineRelease `json:"former_releases,omitempty"`
	FormerID              string                `json:"former_id,omitempty"`
	OwnInterval           OwnInterval           `json:"interval_min,omitempty"` // from the plane's answer to the last check-in
	CredentialBehindSince time.Time             `json:"behind_since,omitzero"`  // see RecordStaleCredential
	NoMTLSSince           time.Time             `json:"no_mtls_since,omitzero"` // see recordMTLSUnreachable
}

// BodyDigest is the digest of a check-in's body. If it is the same as in the last
// check-in, the body does not need to be decoded.
type BodyDigest [16]byte

// DigestBody returns the digest of a check-in's body.
func DigestBody(body []byte) BodyDigest {
	sum := sha256.Sum256(body)
	sum[0] ^= bodyFormat
	return BodyDigest(sum[:16])
}

// DigestOfShort returns the start of the digest of the body that a short check-in names. The rest is zero.
func DigestOfShort(short wire.ShortBodyDigest) (d BodyDigest) {
	copy(d[:], short[:])
	d[0] ^= bodyFormat
	return d
}

// MarshalText writes the digest as base64.
func (d BodyDigest) MarshalText() ([]byte, error) {
	return base64.StdEncoding.AppendEncode(nil, d[:]), nil
}

// UnmarshalText reads what MarshalText wrote.
func (d *BodyDigest) UnmarshalText(b []byte) error {
	raw, err := base64.StdEncoding.DecodeString(string(b))
	copy(d[:], raw)
	return err
}

// PendingRequests holds the times of requests that the machine has not answered yet (R16).
type PendingRequests struct {
	LogsRequestedAt, RotateRequestedAt, ProbeRequestedAt time.Time
	LogLines                                             int // number of log lines requested; 0 means wire.DefaultLogLines
}

// Deletion records when and by whom a machine was deleted.
type Deletion struct {
	At time.Time
	By string
}

// Requester identifies who requests a change. It comes from the authenticated identity and
// never from the content of a request.
type Requester struct {
	AuditActor   string // as in the audit log: person:dana, token:ci
	Person       string // the person, or the owner of the token
	HasOwnerRole bool   // the person has the "owner" role
	IsOperator   bool   // the person has the "operator" role
	IsLimited    bool   // the person has the "limited" role, and so no right from owning a machine
	PublishScope PublishScope
	// PersonCreatedAt is when the person was created. It tells the person from an earlier one with the same name. The store sets
	// it where it is needed.
	PersonCreatedAt time.Time
	// SessionDigest is the digest of the caller's login session or token. The store revalidates it inside the write
	// transaction, in case it has just been revoked. It is zero for planed commands run on the plane's host.
	SessionDigest secret.Digest
	// RightsProof shows that the person authorized this request (see package rightschange). Changes to access rights require
	// it in addition to a valid session.
	RightsProof rightschange.Proof
}

// PublishScope says where the versions of a limited person count like those of an operator (see wire.AccessKey).
type PublishScope struct {
	Releases []string `json:"releases,omitempty"`
	Machines []string `json:"machines,omitempty"`
}

// CoversMachine reports whether the scope includes the machine with this ID.
func (p PublishScope) CoversMachine(id string) bool {
	return len(p.Machines) == 0 || slices.Contains(p.Machines, id)
}

// ManagesAll reports whether the person manages all machines and sees all orders. It gives no right over persons or
// their tokens.
func (by Requester) ManagesAll() bool { return by.HasOwnerRole || by.IsOperator }

// HasMachineOwnerRights reports whether the person has the rights of a machine's owner, given that owner's name.
func (by Requester) HasMachineOwnerRights(owner string) bool {
	return !by.IsLimited && by.Person != "" && by.Person == owner
}

// Errors returned by Row's methods.
var (
	ErrNotYours       = errors.New("the machine belongs to another user")
	ErrNoKind         = errors.New("unknown kind of request")
	ErrCredentialKind = errors.New("the credential kind must be bearer or mtls")
)

func (r *Row) checkManagedBy(by Requester) error {
	if by.ManagesAll() || by.HasMachineOwnerRights(r.Owner) {
		return nil
	}
	return ErrNotYours
}

// Admission is a request to admit an installation.
type Admission struct {
	By               Requester
	Installation     secret.Digest
	CredentialDigest secret.Digest
	Name             string
	NeedsFreeName    bool // neither Name nor a later suggestion may be another machine's name
	IsFromWeb        bool // see Row.IsUnfinished
	Labels           map[string]string
	InstallScope     string
	ServiceManager   string
	AdvanceExpiresAt time.Time       // set for an admission in advance
	JoinToken        secret.Digest   // can be set for such an admission; only a new machine gets it
	FormerIdentity   *FormerIdentity // set if a restore has forgotten the machine
}

// New returns the row of a new machine.
func New(id string, a Admission, now time.Time) (*Row, []audit.Event) {
	r := &Row{
		ID:                 id,
		Owner:              a.By.Person,
		AdmittedAt:         now,
		IsUnfinished:       a.IsFromWeb,
		InstallationDigest: a.Installation,
		Credential:         machinecred.NewRow(a.CredentialDigest),
		CredentialIssuedAt: now,
	}

	r.applyAdmission(a)
	detail := map[string]string{"owner": r.Owner, "name": r.Name}
	if r.AdvanceAdmission.IsUnused() {
		detail["expires_at"] = r.AdvanceAdmission.ExpiresAt.Format(time.RFC3339)
	}

	return r, r.singleEvent(now, a.By.AuditActor, "machine.admit", detail)
}

// Readmit readmits an installation that already has a row (R6, R23).
func (r *Row) Readmit(a Admission, now time.Time) (machinecred.AdmitOutcome, []audit.Event, error) {
	before := r.Credential
	outcome := r.Credential.Readmit(a.CredentialDigest)
	if outcome != machinecred.AdmitReplaced {
		return outcome, nil, nil
	}

	if err := r.checkManagedBy(a.By); err != nil {
		r.Credential = before
		return 0, nil, err
	}

	r.CredentialIssuedAt, r.CredentialStagedAt, r.CloneSuspected = now, time.Time{}, false
	r.applyAdmission(a)
	return outcome, r.singleEvent(now, a.By.AuditActor, ActionReadmit, map[string]string{"owner": r.Owner, "name": r.Name}), nil
}

func (r *Row) applyAdmission(a Admission) {
	r.AdvanceAdmission = AdvanceAdmission{ExpiresAt: a.AdvanceExpiresAt.UTC()}
	if a.Name != "" {
		r.Name, r.NamedBy = a.Name, NamedByPerson
	}
	r.NeedsFreeName = a.NeedsFreeName && r.NamedBy == NamedByNobody

	if len(a.Labels) > 0 {
		r.setLabels(maps.Clone(a.Labels))
	}
	if a.InstallScope != "" {
		r.Reported.Scope = a.InstallScope
	}

	if a.ServiceManager != "" {
		r.Reported.ServiceManager = a.ServiceManager
	}
}

// These actions in the audit log can change the name of a machine that has one.
const (
	ActionRename  = "machine.rename"
	ActionReadmit = "machine.readmit"
)

// Rename sets the name that a person chose.
func (r *Row) Rename(by Requester, name string, now time.Time) ([]audit.Event, error) {
	if err := r.checkManagedBy(by); err != nil {
		return nil, err
	}
	if r.Name == name && r.NamedBy == NamedByPerson {
		return nil, nil
	}
	old := r.Name
	r.Name, r.NamedBy = name, NamedByPerson
	return r.singleEvent(now, by.AuditActor, ActionRename, map[string]string{"from": old, "to": name}), nil
}

// UpdateLabels sets and removes labels.
func (r *Row) UpdateLabels(by Requester, set map[string]string, remove []string, now time.Time) ([]audit.Event, error) {
	if err := r.checkManagedBy(by); err != nil {
		return nil, err
	}

	labels := maps.Clone(r.Labels)
	if labels == nil {
		labels = map[string]string{}
	}

	detail := map[string]string{}
	for _, k := range remove {
		if _, ok := labels[k]; ok {
			delete(labels, k)
			detail["remove."+k] = ""
		}
	}

	for k, v := range set {
		if old, ok := labels[k]; !ok || old != v {
			labels[k] = v
			detail["set."+k] = v
		}
	}

	if len(labels) > naming.MaxLabels {
		return nil, naming.ErrTooManyLabels
	}
	if len(detail) == 0 {
		return nil, nil
	}

	r.setLabels(labels)
	return r.singleEvent(now, by.AuditActor, "machine.label", detail), nil
}

// CredentialKindName returns the wire name of a credential kind, or "" for NoKind.
func CredentialKindName(r machinecred.Kind) string {
	switch r {
	case machinecred.Bearer:
		return wire.KindBearer
	case machinecred.MutualTLS:
		return wire.KindMTLS
	}
	return ""
}

// ParseCredentialKind parses what CredentialKindName returns.
func ParseCredentialKind(s string) (machinecred.Kind, error) {
	switch s {
	case "":
		return machinecred.NoKind, nil
	case wire.KindBearer:
		return machinecred.Bearer, nil
	case wire.KindMTLS:
		return machinecred.MutualTLS, nil
	}
	return machinecred.NoKind, ErrCredentialKind
}

// Transfer gives the machine to another person. The machine keeps its credential,
// name and labels.
func (r *Row) Transfer(by Requester, to string, now time.Time) ([]audit.Event, error) {
	if err := r.checkManagedBy(by); err != nil {
		return nil, err
	}
	if r.Owner == to {
		return nil, nil
	}
	from := r.Owner
	r.Owner = to
	return r.singleEvent(now, by.AuditActor, "machine.transfer", map[string]string{"owner": to, "from": from}), nil
}

// MakeTombstone turns the row into its tombstone. The tombstone keeps what is needed to
// tell the machine that it was deleted, and to tell people when and by whom.
func (r *Row) MakeTombstone(by Requester, now time.Time) ([]audit.Event, error) {
	if err := r.checkManagedBy(by); err != nil {
		return nil, err
	}

	r.Credential.MarkDeleted()
	r.Deleted = &Deletion{At: now, By: by.AuditActor}
	r.InstallationDigest = secret.Digest{}
	r.AdvanceAdmission = AdvanceAdmission{}
	r.Labels, r.Reported, r.PendingRequests, r.CredentialStagedAt, r.CloneSuspected = nil, Reported{}, PendingRequests{}, time.Time{}, false
	r.CredentialRevivedAt = time.Time{}
	r.Replaced = nil
	r.GateTokenVersion = 0
	r.RetiringGateUses = RetiringUses{}
	r.MaterialVersions = MaterialVersions{}
	r.RetiringURLUses = RetiringUses{}
	r.RetiringTrustUses = RetiringUses{}
	r.CertExpiresAt = time.Time{}
	return r.singleEvent(now, by.AuditActor, "machine.delete", map[string]string{"name": r.Name, "owner": r.Owner}), nil
}

// StageRotation stages the next generation at the machine's own request. It first records the use of the presented
// secret or certificate. As in a check-in, presenting a staged generation makes that generation current.
func (r *Row) StageRotation(by PresentedCredential, generation int64, digest secret.Digest, now time.Time) (did RotationOutcome, ev []audit.Event, err error) {
	s, ev, used := r.RecordCredentialUse(by, now)
	did.PresentedValidity = s
	if !s.IsAccepted() {
		return did, nil, nil
	}
	staged, err := r.stageCredential(generation, digest, now)
	did.Staged = len(staged) > 0
	did.RowChanged = used || did.Staged
	return did, append(ev, staged...), err
}

// stageCredential returns an event if the digest is new.
func (r *Row) stageCredential(generation int64, digest secret.Digest, now time.Time) ([]audit.Event, error) {
	if staged, err := r.Credential.StageSecret(generation, digest); !staged {
		return nil, err
	}
	// If this digest replaces one that was staged but never used, it is still the same rotation, so keep CredentialStagedAt.
	if r.CredentialStagedAt.IsZero() {
		r.CredentialStagedAt = now
	}
	return r.singleEvent(now, r.actor(), "credential.rotate", map[string]string{"generation": itoa(generation)}), nil
}

// RotationOutcome is the outcome of a machine's request to rotate its credential or to get a certificate.
type RotationOutcome struct {
	PresentedValidity machinecred.Validity // the credential's validity before the request; Next means that it is now the current one
	Staged            bool                 // the digest or key was staged by this request
	RowChanged        bool                 // the row must be written
	// BearerSwitchRequestedAt is set by AuthorizeCertificate: see wire.CertificateAnswer.BearerSwitchRequestedAt.
	BearerSwitchRequestedAt time.Time
	Joined                  bool // Row.JoinWithAdmission has accepted the request
}

// PresentedCredential is what a machine presented: its secret or a certificate.
type PresentedCredential struct {
	Digest    secret.Digest // digest of the secret, or of the certificate's key
	IsCertKey bool          // Digest is the digest of a key, not of a secret
}

// Bearer returns the credential of a machine that presented the secret with this digest.
func Bearer(d secret.Digest) PresentedCredential { return PresentedCredential{Digest: d} }

// Validity classifies the presented secret or certificate against the stored credential r.
func (p PresentedCredential) Validity(r *machinecred.Row) machinecred.Validity {
	if p.IsCertKey {
		return r.ClassifyKey(p.Digest)
	}
	return r.ClassifySecret(p.Digest)
}

// RecordCredentialUse records that the machine authenticated with p. It is for requests that do not otherwise modify the row.
// "changed" reports whether the row must be saved.
func (r *Row) RecordCredentialUse(p PresentedCredential, now time.Time) (s machinecred.Validity, ev []audit.Event, changed bool) {
	if r.AdvanceAdmission.refusesCredential(p.Validity(&r.Credential), now) {
		return machinecred.Unknown, nil, false
	}

	was := r.Credential.MTLS.Enabled
	use := r.Credential.RecordSecretUse
	if p.IsCertKey {
		use = r.Credential.RecordKeyUse
	}

	s, changed = use(p.Digest)
	if s != machinecred.Next {
		return s, nil, changed
	}

	r.recordNewCredential(now)
	r.AdvanceAdmission.ExpiresAt = time.Time{}
	if p.IsCertKey {
		ev = r.singleEvent(now, r.actor(), "credential.key", nil)
	} else {
		r.CredentialStagedAt = time.Time{}
		ev = r.credentialPromotedEvents(now)
	}

	if is := r.Credential.MTLS.Enabled; is != was {
		kind := machinecred.Bearer
		if is {
			kind = machinecred.MutualTLS
		} else {
			r.CertExpiresAt = time.Time{}
		}
		ev = append(ev, r.event(now, r.actor(), "credential.rung", map[string]string{"to": CredentialKindName(kind)}))
	}

	return s, ev, true
}

// recordNewCredential records that the machine uses a new credential, which normally locks out a copy. After a restore, however,
// a machine repeats the forgotten rotation without a request, and its copy has that credential too.
func (r *Row) recordNewCredential(now time.Time) {
	isRepetition := !r.CredentialRevivedAt.IsZero() && r.PendingRequests.RotateRequestedAt.IsZero()
	r.CredentialIssuedAt = now
	r.CloneSuspected = r.CloneSuspected && isRepetition
}

func (r *Row) credentialPromotedEvents(now time.Time) []audit.Event {
	return r.singleEvent(now, r.actor(), "credential.promote", map[string]string{"generation": itoa(r.Credential.Generation)})
}

func (r *Row) actor() string { return "machine:" + r.ID }

func (r *Row) event(now time.Time, actor, action string, detail map[string]string) audit.Event {
	for k, v := range detail {
		isOptional := k == "name" || k == "from"
		if isOptional && v == "" {
			delete(detail, k)
		}
	}
	return audit.Event{At: now, Actor: actor, Action: action, Subject: "machine:" + r.ID, Detail: detail}
}

func (r *Row) singleEvent(now time.Time, actor, action string, detail map[string]string) []audit.Event {
	return []audit.Event{r.event(now, actor, action, detail)}
}

// DeletedView returns the API representation of a deleted machine.
func (r *Row) DeletedView() *wire.Deleted {
	if r.Deleted == nil {
		return nil
	}
	return &wire.Deleted{
		Machine:                 r.ID,
		Name:                    r.Name,
		At:                      wire.Time{Time: r.Deleted.At},
		By:                      r.Deleted.By,
		CredentialLastPresented: wire.TimeOrNil(r.LastCheckIn),
	}
}
