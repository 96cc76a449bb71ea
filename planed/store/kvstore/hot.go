package kvstore

import (
	"time"

	"fleet.example/fleet/core/protocol/wire"
	"fleet.example/fleet/planed/machine"
	"fleet.example/fleet/planed/machinecred"
	"fleet.example/fleet/planed/store"
)

// Hot holds the parts of a row that a plain check-in needs. It takes about 300 bytes and contains no pointers, so
// that a hundred thousand of them cost the garbage collector nothing. The zero value accepts no credential.
type Hot struct {
	Credential           machinecred.Row
	checkInBodyDigest    [16]byte
	agentInstanceID      [32]byte // instance ID of the agentd run, padded with zeros
	logsRequestedAt      int64    // this field and the next two: when the action was requested, in Unix milliseconds, or 0
	RotateRequestedAt    int64
	probeRequestedAt     int64
	CredentialStagedAt   int64 // when the next generation was staged, or 0
	oldSecretSeenAt      int64 // when a superseded secret was last presented
	barredBearerSeenAt   int64 // when a secret was last presented in place of a required certificate
	CertExpiresAt        int64 // when the latest certificate expires; 0 without mutual TLS
	CheckInSequence      machine.CheckInSequence
	cloneDetector        machine.CloneDetector
	rateLimiter          machine.RateLimiter
	logUploadLimiter     machine.RateLimiter
	gateTokenVersion     int64 // version of the gate token that was last presented
	urlVersion           int32 // versions of the URL and the trust roots that the machine reported
	trustRootsVersion    int32
	requestedLogLines    int32
	hasReportedLifecycle bool
	cloneSuspected       bool // copy of Row.CloneSuspected
	ownCheckInInterval   machine.OwnInterval
	QueueSummary         QueueSummary
}

// UpdateFromRow updates h from a committed row.
func (h *Hot) UpdateFromRow(r *machine.Row) {
	h.Credential = r.Credential
	h.checkInBodyDigest = r.Reported.BodyDigest
	h.ownCheckInInterval = r.Reported.OwnInterval
	h.agentInstanceID = padInstanceID(r.Reported.AgentInstance)
	h.hasReportedLifecycle = r.Reported.SaidLifecycle != ""
	if h.cloneSuspected && !r.CloneSuspected {
		h.cloneDetector = machine.CloneDetector{}
	}

	h.cloneSuspected = r.CloneSuspected
	h.logsRequestedAt, h.RotateRequestedAt = unixMilli(r.PendingRequests.LogsRequestedAt), unixMilli(r.PendingRequests.RotateRequestedAt)
	h.probeRequestedAt, h.requestedLogLines = unixMilli(r.PendingRequests.ProbeRequestedAt), int32(r.PendingRequests.LogLines)
	h.CredentialStagedAt = unixMilli(r.CredentialStagedAt)
	h.gateTokenVersion = r.GateTokenVersion
	h.urlVersion = int32(r.MaterialVersions.URL)
	h.trustRootsVersion = int32(r.MaterialVersions.Trust)

	h.CertExpiresAt = 0
	if r.Credential.MTLS.Enabled && r.Deleted == nil {
		h.CertExpiresAt = unixMilli(r.CertExpiresAt)
	}
}

// FillUnstoredFields fills in the fields of r that are kept in h rather than in the stored record.
func (h *Hot) FillUnstoredFields(r *machine.Row) {
	r.WaitingOrders, r.ClaimedOrders = int(h.QueueSummary.Waiting), int(h.QueueSummary.Claimed)
	if h.oldSecretSeenAt != 0 {
		r.StaleSecretSeenAt = time.UnixMilli(h.oldSecretSeenAt).UTC()
	}
	if h.barredBearerSeenAt != 0 {
		r.BarredBearerSeenAt = time.UnixMilli(h.barredBearerSeenAt).UTC()
	}
}

// MaterialKinds lists the kinds of material for which the store tracks usage. The order is part of the storage format.
var MaterialKinds = []string{wire.MaterialGate, wire.MaterialURL, wire.MaterialTrust}

// LazyWrite describes what a store must record about a request, besides its time. A crash may lose this data.
type LazyWrite struct {
	UpdatesLastCheckIn  bool    // the request updates the time of the machine's last check-in
	UsedRetiringSetting [3]bool // the machine used the retiring version of a material; indexed like MaterialKinds
}

// fillFromCheckIn fills in the lazy write for a check-in that was accepted and arrived in order.
func (w *LazyWrite) fillFromCheckIn(versions machine.MaterialVersions, c *machine.CheckIn) {
	w.UpdatesLastCheckIn = true
	w.UsedRetiringSetting[1] = c.RotationTargets.URL != 0 && versions.URL != c.RotationTargets.URL && versions.URL >= c.RollingBackVersions.URL
	w.UsedRetiringSetting[2] = c.RotationTargets.Trust != 0 && versions.Trust != c.RotationTargets.Trust && versions.Trust >= c.RollingBackVersions.Trust
}

// TryFastCheckIn answers the check-ins that change no row: plain, short and refused ones. For any other check-in, "done" is
// false, and the caller must pass c to Core.ApplyFullCheckIn.
func (h *Hot) TryFastCheckIn(c *store.CheckIn) (out store.CheckInResult, lazy LazyWrite, done bool, err error) {
	out = store.CheckInResult{
		Validity:             c.Presented.Validity(&h.Credential),
		CredentialGeneration: h.Credential.Generation,
		PendingRequests:      h.pendingRequests(),
		TargetCredentialKind: h.Credential.MTLS.RequestedKind,
		HasOrders:            h.QueueSummary.AnnounceAtCheckIn && !h.cloneSuspected,
		OwnInterval:          h.ownCheckInInterval,
	}

	lazy = h.recordRefusedCredential(out.Validity, c.At)
	isKnownMachine := out.Validity.IsAccepted() || out.Validity == machinecred.Behind
	lazy.UsedRetiringSetting[0] = c.GateTokenRetiring && isKnownMachine
	if !out.Validity.IsAccepted() {
		return out, lazy, true, nil
	}

	clones := h.cloneDetector
	c.CloneDetected = clones.Observe(c.Header.AgentRunID, c.Header.LastMark, c.MarkToEchoBytes()) && !h.cloneSuspected
	credentialIsSettled := out.Validity == machinecred.Current && h.Credential.EverAccepted
	isSameAgent := !c.CloneDetected && h.hasReportedLifecycle && h.agentInstanceID == padInstanceID(c.Header.AgentRunID)
	repeatsReport := c.MatchesBody(h.checkInBodyDigest) && h.gateTokenVersion == c.GateTokenVersion
	plain := credentialIsSettled && isSameAgent && repeatsReport
	if c.IsShort && !plain {
		// Leave h.cloneDetector as it is. Otherwise, the full check-in would look like a repetition and reveal no clone.
		out.NeedsFullCheckIn = true
		return out, lazy, true, nil
	}

	h.cloneDetector = clones
	if !plain {
		err = h.chargeRateLimit(machine.CostWrite, out.Validity, c.RateLimitInterval, c.At)
		lazy.UpdatesLastCheckIn = err != nil // a machine whose check-in is refused by the rate limit still counts as present
		return out, lazy, err != nil, err
	}

	out.ReportedMaterialVersions = machine.MaterialVersions{URL: int64(h.urlVersion), Trust: int64(h.trustRootsVersion)}
	if !h.CheckInSequence.ObserveLate(c.Header.AgentRunID, c.Header.Seq) {
		lazy.fillFromCheckIn(out.ReportedMaterialVersions, &c.CheckIn)
	}

	return out, lazy, true, nil
}

// recordRefusedCredential records when a machine presented an old secret, or a secret instead of the required certificate.
func (h *Hot) recordRefusedCredential(validity machinecred.Validity, at time.Time) LazyWrite {
	switch validity {
	case machinecred.Behind:
		h.oldSecretSeenAt = unixMilli(at)
	case machinecred.Barred:
		h.barredBearerSeenAt = unixMilli(at)
	}
	// Record a deleted machine's check-in too, so that its tombstone does not expire while it still sends check-ins.
	return LazyWrite{UpdatesLastCheckIn: validity == machinecred.Revoked}
}

// chargeRateLimit charges an authenticated request to the machine's rate limit.
func (h *Hot) chargeRateLimit(p machine.Cost, validity machinecred.Validity, minInterval time.Duration, at time.Time) error {
	if validity == machinecred.Next {
		p += machine.CostCredential
	}
	return rateLimitError(h.rateLimiter.Charge(p, minInterval, at))
}

func rateLimitError(wait time.Duration) error {
	if wait > 0 {
		return &store.RateLimitError{Wait: wait}
	}
	return nil
}

// SettingVersion returns the version of the given material that the machine last presented.
func (h *Hot) SettingVersion(kind string) int64 {
	switch kind {
	case wire.MaterialURL:
		return int64(h.urlVersion)
	case wire.MaterialTrust:
		return int64(h.trustRootsVersion)
	}
	return h.gateTokenVersion
}

func (h *Hot) pendingRequests() machine.PendingRequests {
	var a machine.PendingRequests
	if h.logsRequestedAt != 0 {
		a.LogsRequestedAt, a.LogLines = time.UnixMilli(h.logsRequestedAt).UTC(), int(h.requestedLogLines)
	}
	if h.probeRequestedAt != 0 {
		a.ProbeRequestedAt = time.UnixMilli(h.probeRequestedAt).UTC()
	}
	if h.RotateRequestedAt != 0 {
		a.RotateRequestedAt = time.UnixMilli(h.RotateRequestedAt).UTC()
	}
	return a
}

func padInstanceID(instance string) (p [32]byte) {
	copy(p[:], instance)
	return p
}

func unixMilli(t time.Time) int64 {
	if t.IsZero() {
		return 0
	}
	return t.UnixMilli()
}
