package machine

import (
	"slices"
	"strconv"
	"strings"
	"time"

	"fleet.example/fleet/core/protocol/wire"
	"fleet.example/fleet/core/text/redact"
	"fleet.example/fleet/planed/audit"
	"fleet.example/fleet/planed/machinecred"
)

// Limits for the text that is stored from the body of a check-in. Longer text is cut
// off. The check-in is still accepted, because the text is only for display.
const (
	maxBlockers = wire.MaxBlockers
	maxWordLen  = 64
	maxTextLen  = wire.MaxBlockerText
)

// CheckIn is one check-in as the plane received it.
type CheckIn struct {
	Presented  PresentedCredential
	Header     wire.CheckInHeader
	BodyDigest [16]byte // digest of the exact bytes of the body
	MarkToEcho [16]byte // the value that the plane's response asks the machine to echo (see CloneDetector)
	At         time.Time
	// IsShort is true for a wire.ShortCheckIn. Only the start of BodyDigest is then known, and only the start of MarkToEcho
	// is sent.
	IsShort bool
	// CloneDetected is true if two machines appear to share this identity (see CloneDetector). IsOutOfOrder is true if the
	// check-in arrived after a newer one from the same agentd process (see CheckInSequence). The store sets both fields.
	CloneDetected, IsOutOfOrder bool
	// NameIsTaken is true if another machine has the name that Row.NameToCheck returns. The store sets it.
	NameIsTaken bool
	// GateTokenVersion is the version of the presented gate token, 0 for none. GateTokenRetiring is true if the
	// plane will soon refuse this version.
	GateTokenVersion  int64
	GateTokenRetiring bool
	// RotationTargets holds the versions that machines should have during a rotation of the URL or trust roots. It is 0 at
	// other times. If a check-in reports a different version, that counts as a use of the old version. RollingBackVersions is set
	// only during a rollback, and holds the version that is being rolled back. A machine with a lower version needs
	// no update, so its check-ins do not count as uses.
	RotationTargets, RollingBackVersions MaterialVersions
	// IsPlaneURL reports whether a URL belongs to the plane. The plane removes network addresses from reported text
	// (R18), except in such URLs. If IsPlaneURL is nil, the plane removes all addresses.
	IsPlaneURL func(url string) bool
}

// MatchesBody reports whether the check-in's body is the one with this digest.
func (c *CheckIn) MatchesBody(digest BodyDigest) bool {
	if c.IsShort {
		return wire.ShortBodyDigest(c.BodyDigest[:]) == wire.ShortBodyDigest(digest[:])
	}
	return c.BodyDigest == digest
}

// MarkToEchoBytes returns the mark of the plane's response.
func (c *CheckIn) MarkToEchoBytes() []byte {
	if c.IsShort {
		return c.MarkToEcho[:wire.ShortMarkLen]
	}
	return c.MarkToEcho[:]
}

// CheckInOutcome is the result of RecordCheckIn.
type CheckInOutcome struct {
	Validity   machinecred.Validity
	RowChanged bool // the row must be written
	Events     []audit.Event
}

// RecordCheckIn applies a check-in to the row. If the check-in arrived out of order, RecordCheckIn records only the use of the
// credential and any evidence of a clone (R12).
func (r *Row) RecordCheckIn(c CheckIn, body *wire.CheckBody) CheckInOutcome {
	validity, events, changed := r.RecordCredentialUse(c.Presented, c.At)
	h := CheckInOutcome{Validity: validity, Events: events, RowChanged: changed}
	if !validity.IsAccepted() {
		return h
	}

	if c.CloneDetected && !r.CloneSuspected {
		r.CloneSuspected, h.RowChanged = true, true
		h.Events = append(h.Events, r.event(c.At, r.actor(), "machine.clone_suspected", nil))
	}

	if c.IsOutOfOrder {
		return h
	}

	same := r.Reported.AgentInstance == c.Header.AgentRunID && r.Reported.BodyDigest == c.BodyDigest && r.Reported.SaidLifecycle != ""
	if r.Reported.AgentInstance != c.Header.AgentRunID {
		r.Reported.ProbesStale = !r.Reported.ProbedAt.IsZero() // after agentd restarts, the machine is not ready until it probes again (R15)
	}

	r.Reported.AgentInstance, r.Reported.CheckInSeq = c.Header.AgentRunID, c.Header.Seq
	r.LastCheckIn = c.At
	if r.GateTokenVersion != c.GateTokenVersion {
		r.GateTokenVersion, h.RowChanged = c.GateTokenVersion, true
	}

	if wanted := r.intervalFromLabel(); r.Reported.OwnInterval != wanted {
		r.Reported.OwnInterval, h.RowChanged = wanted, true
	}
	if same {
		return h
	}

	h.RowChanged = true
	r.Reported.BodyDigest = c.BodyDigest
	r.Reported.CredentialBehindSince = time.Time{}
	r.Reported.NoMTLSSince = time.Time{}
	r.MaterialVersions = materialVersionsOf(body.HaveMaterialVersions)
	before := r.Reported
	r.copyReport(c, body)
	if r.Reported.hasNewerMemberList(&before) {
		r.IsUnfinished = false
	}

	h.Events = append(h.Events, r.versionAndSignerEvents(&before, c.At)...)
	r.clearEchoedRequests(body.EchoedRequests)
	if ev := r.adoptNameIfUnnamed(body.HostName, c.NameIsTaken, c.At); ev != nil {
		h.Events = append(h.Events, *ev)
	}

	return h
}

// bodyFormat is mixed into every BodyDigest. Increment it whenever Row.copyReport starts to read another field.
// Otherwise, an updated plane would skip a body that it had seen before the update, and miss that field.
const bodyFormat byte = 36

func (r *Row) copyReport(c CheckIn, b *wire.CheckBody) {
	t, now := &r.Reported, c.At.UTC()
	said, reason := wire.ReportedRunning, ""
	if b.Lifecycle.State == wire.ReportedStopping {
		said = wire.ReportedStopping
		if b.Lifecycle.StopReason != nil {
			reason = sanitizeStopReason(*b.Lifecycle.StopReason)
		}
	}

	if said != t.SaidLifecycle || reason != t.StopReason {
		t.LifecycleSince = now
	}

	t.SaidLifecycle, t.StopReason = said, reason
	boot := SanitizeShortText(b.BootID)
	if boot != t.BootID {
		// An older agent in between may have spelled the same boot differently. Two copies of a disk also count alike.
		repeatsBootCount := b.BootCount != 0 && b.BootCount == t.Boots
		t.DiskForgotWrites = repeatsBootCount && boot != t.CountedBootID && !r.CloneSuspected
	}
	if b.BootCount != 0 {
		t.Boots, t.CountedBootID = b.BootCount, boot
	}

	t.BootID, t.Proxy = boot, b.UsesProxy
	t.OS, t.Arch = SanitizeShortText(b.OS), SanitizeShortText(b.Arch)
	t.Version, t.CheckURL = SanitizeShortText(b.AgentVersion), sanitizeText(b.CheckInURL, c.IsPlaneURL)
	if b.InstallScope != "" {
		t.Scope = SanitizeShortText(b.InstallScope)
	}
	if b.ServiceManager != "" {
		t.ServiceManager = SanitizeShortText(b.ServiceManager)
	}

	t.Capacity, t.FeatureAnswers = validCapacity(b.Capacity), supportedFeatures(b.FeatureAnswers)
	t.Level = max(b.Level, wire.LevelUnstated)
	t.recordSigners(b)
	t.Releases = sanitizeReleases(b.Releases)
	t.FormerReleases = sanitizeReleases(b.FormerReleases)
	t.FormerID = ""
	if wire.IsMachineID(b.FormerMachineID) {
		t.FormerID = b.FormerMachineID
	}
	t.VendorPlugins = sanitizePlugins(b.VendorPlugins)
	if b.Facts != nil || b.Capacity != nil { // agentd collects both together, and an agent that knows no facts sends only its capacity
		t.Facts = sanitizeFacts(b.Facts)
	}

	// Until its probes have run, agentd can report only the blockers that it detects directly. b.AgentOwnBlockerCodes lists
	// their codes. Update just those blockers and keep the rest (R15).
	if len(b.AgentOwnBlockerCodes) > 0 {
		var found []wire.Blocker
		if b.Readiness != nil {
			found = slices.Clone(b.Readiness.Blockers)
		}
		for _, old := range t.Blockers {
			if !slices.Contains(b.AgentOwnBlockerCodes, old.Code) {
				found = append(found, old)
			}
		}
		t.Blockers = sanitizeBlockers(t.Blockers, found, now, c.IsPlaneURL)
	} else if b.Readiness != nil {
		t.Blockers = sanitizeBlockers(t.Blockers, b.Readiness.Blockers, now, c.IsPlaneURL)
		t.ProbedAt, t.ProbesStale = now, false
	}

	if reason == wire.ReasonUninstall { // the agent drains itself first, and no later check-in could clear a blocker
		t.Blockers = nil
	}
}

// validCapacity returns c, or nil if c has an impossible value.
func validCapacity(c *wire.Capacity) *wire.Capacity {
	const most = 1 << 20
	if c == nil {
		return nil
	}

	isNegative := min(c.CPUs, c.Sessions, c.Orders) < 0 || c.Load < 0 || min(c.MemoryBytes, c.DiskBytes) < 0
	isTooLarge := max(c.CPUs, c.Sessions, c.Orders) > most || c.Load > most
	if isNegative || isTooLarge {
		return nil
	}
	return c
}

// supportedFeatures filters the request kinds and features that an agent reports, and keeps those that this plane supports.
func supportedFeatures(reported []string) (known []string) {
	for _, kind := range wire.AgentFeatures {
		if slices.Contains(reported, kind) {
			known = append(known, kind)
		}
	}
	return known
}

// sanitizeStopReason validates the stop reason that a machine reported. Unknown values become "signal" (R11).
func sanitizeStopReason(s string) string {
	switch s {
	case wire.ReasonPerson, wire.ReasonUpdate, wire.ReasonRestart, wire.ReasonHandoff,
		wire.ReasonSignal, wire.ReasonReboot, wire.ReasonUninstall, wire.ReasonRevoked:
		return s
	}
	return wire.ReasonSignal
}

// sanitizeBlockers sanitizes the reported blockers for storage. A blocker that was already stored keeps its start time.
func sanitizeBlockers(old, found []wire.Blocker, now time.Time, ownURL func(string) bool) []wire.Blocker {
	since := make(map[string]*wire.Time, len(old))
	for _, b := range old {
		since[b.DedupKey()] = b.Since
	}

	if len(found) > maxBlockers {
		found = found[:maxBlockers]
	}

	set := make([]wire.Blocker, 0, len(found))
	for _, f := range found {
		b := wire.Blocker{Code: SanitizeCode(f.Code), Severity: f.Severity,
			Detail: sanitizeText(f.Detail, ownURL), Remedy: sanitizeText(f.Remedy, ownURL), Since: wire.TimeOrNil(now)}
		if b.Severity != wire.SeverityWarn {
			b.Severity = wire.SeverityBlock
		}
		if at, ok := since[b.DedupKey()]; ok {
			b.Since = at
		}
		set = append(set, b)
	}

	return set
}

// clearEchoedRequests clears each pending request whose exact timestamp the machine has echoed back (R16).
func (r *Row) clearEchoedRequests(echo wire.Requests) {
	clear := func(at *time.Time, echo *time.Time) {
		if echo != nil && !at.IsZero() && at.Equal(*echo) {
			*at = time.Time{}
		}
	}

	if echo.LogsRequestedAt != nil {
		r.ClearLogRequest(*echo.LogsRequestedAt)
	}

	clear(&r.PendingRequests.ProbeRequestedAt, echo.ProbeRequestedAt)
	// Keep the request pending until the machine uses the requested credential kind. Older versions of agentd
	// ignore the kind and only rotate their secret.
	if r.Credential.UsesRequestedKind() {
		pending := !r.PendingRequests.RotateRequestedAt.IsZero()
		clear(&r.PendingRequests.RotateRequestedAt, echo.RotateRequestedAt)
		isReplaced := !r.CredentialIssuedAt.Before(r.CredentialRevivedAt) // whoever holds the revived credential can send the echo
		if pending && r.PendingRequests.RotateRequestedAt.IsZero() && isReplaced {
			r.CredentialRevivedAt = time.Time{}
		}
		if r.PendingRequests.RotateRequestedAt.IsZero() {
			r.Credential.MTLS.RequestedKind = machinecred.NoKind
		}
	}
}

// NameToCheck returns the name that a check-in with this host name would give the machine, if that name must be free.
// Otherwise it returns "".
func (r *Row) NameToCheck(host string) string {
	if !r.NeedsFreeName || r.NamedBy != NamedByNobody {
		return ""
	}
	return NameFromHostname(host)
}

func (r *Row) adoptNameIfUnnamed(suggested string, isTaken bool, now time.Time) *audit.Event {
	if r.NamedBy != NamedByNobody {
		return nil
	}
	name := NameFromHostname(suggested)
	if name == "" {
		return nil
	}

	r.NeedsFreeName = false
	if isTaken {
		r.NamedBy = NameWasTaken
		return nil
	}

	r.Name, r.NamedBy = name, NamedByMachine
	ev := r.event(now, r.actor(), "machine.name", map[string]string{"to": name})
	return &ev
}

// NameFromHostname turns a host name into a display name. It returns "" if the name is
// not usable, for example because it looks like an address or is localhost (R14).
func NameFromHostname(host string) string {
	if len(host) > 255 || redact.LooksLikeAddress(host) {
		return ""
	}

	b := make([]byte, 0, len(host))
	for i := 0; i < len(host) && host[i] != '.'; i++ {
		c := host[i]
		switch {
		case c >= 'A' && c <= 'Z':
			c += 'a' - 'A'
		case c >= 'a' && c <= 'z', c >= '0' && c <= '9', c == '_', c == '-':
		default:
			c = '-'
		}
		b = append(b, c)
	}

	name := trimNameSeparators(string(b))
	if len(name) > 63 {
		name = trimNameSeparators(name[:63])
	}
	if name == "localhost" || redact.LooksLikeAddress(name) || wire.CheckName(name) != nil {
		return ""
	}

	return name
}

func trimNameSeparators(s string) string {
	return strings.Trim(s, "-_")
}

// sanitizeText sanitizes free-form text from a machine for storage and display.
func sanitizeText(s string, ownURL func(string) bool) string { return sanitize(s, maxTextLen, ownURL) }

// sanitize makes text safe to display and truncates it to limit characters. It removes control characters, which
// could move a terminal's cursor. It also removes network addresses (R18), except in the plane's own URLs.
func sanitize(s string, limit int, ownURL func(string) bool) string {
	s = strings.Map(func(c rune) rune {
		switch {
		case c == '\n' || c == '\t':
			return ' '
		case !strconv.IsPrint(c):
			return -1
		}
		return c
	}, s)

	// Replace addresses after removing control characters and before cutting off the
	// text. Otherwise, an address could be missed.
	s = redactAddresses(s, ownURL)
	n := 0
	for i := range s {
		if n == limit {
			return s[:i]
		}
		n++
	}

	return s
}

// redactAddresses removes the network addresses from s, except in URLs for which ownURL returns true. The
// exception covers only the scheme, host and port, not the path.
func redactAddresses(s string, ownURL func(string) bool) string {
	const scheme = "https://"
	var b strings.Builder
	rest := s // the part of s that is not in b yet
	for from := 0; ownURL != nil; {
		i := strings.Index(rest[from:], scheme)
		if i < 0 {
			break
		}

		start := from + i
		end := len(rest)
		if n := strings.IndexAny(rest[start+len(scheme):], "/ \"'(),;<>"); n >= 0 {
			end = start + len(scheme) + n
		}

		own := strings.TrimRight(rest[start:end], ".:") // drop trailing punctuation
		if !ownURL(own) {
			from = start + len(scheme)
			continue
		}

		b.WriteString(redact.Addresses(rest[:start]))
		b.WriteString(own)
		rest, from = rest[start+len(own):], 0
	}

	b.WriteString(redact.Addresses(rest))
	return b.String()
}

// SanitizeCode normalizes a blocker code: it converts letters to lower case, keeps digits, "_", "-" and ".", and
// replaces everything else with "_". Only codes from third-party probes contain a dot.
func SanitizeCode(s string) string {
	if len(s) > maxWordLen {
		s = s[:maxWordLen]
	}

	b := []byte(s)
	for i, c := range b {
		switch {
		case c >= 'A' && c <= 'Z':
			b[i] = c + 'a' - 'A'
		case c >= 'a' && c <= 'z', c >= '0' && c <= '9', c == '.', c == '_', c == '-':
		default:
			b[i] = '_'
		}
	}

	if s = redact.Addresses(string(b)); s == "" || s != string(b) {
		return "unnamed"
	}

	return s
}

func itoa(n int64) string { return strconv.FormatInt(n, 10) }

// SanitizeShortText makes a short value safe to store and display.
func SanitizeShortText(s string) string { return sanitize(s, maxWordLen, nil) }
