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
	Credential         machinecred.Row
	bodyDigest         [16]byte
	instance           [32]byte // instance ID of the agentd run, padded with zeros
	logsRequestedAt    int64    // this field and the next two: when the action was requested, in Unix milliseconds, or 0
	RotateRequestedAt  int64
	probeRequestedAt   int64
	StagedAt           int64 // when the next generation was staged, or 0
	oldSecretSeenAt    int64 // when a superseded secret was last presented
	barredSecretSeenAt int64 // when a secret was last presented in place of a required certificate
	CertExpiresAt      int64 // when the latest certificate expires; 0 without mutual TLS
	Sequence           machine.Sequence
	clones             machine.CloneDetector
	rateLimiter        machine.RateLimiter
	uploadLimiter      machine.RateLimiter
	gateVersion        int64 // version of the gate token that was last presented
	urlVersion         int32 // versions of the URL and the trust roots that the machine reported
	trustVersion       int32
	logLines           int32
	hasReportedState   bool
	cloneSuspected     bool // copy of Row.CloneSuspected
	interval           machine.OwnInterval
	Orders             QueueSummary
}

// UpdateFromRow updates h from a committed row.
func (h *Hot) UpdateFromRow(r *machine.Row) {
	h.Credential = r.Credential
	h.bodyDigest = r.Reported.Digest
	h.interval = r.Reported.Interval
	h.instance = padInstanceID(r.Reported.Instance)
	h.hasReportedState = r.Reported.Said != ""
	if h.cloneSuspected && !r.CloneSuspected {
		h.clones = machine.CloneDetector{}
	}

	h.cloneSuspected = r.CloneSuspected
	h.logsRequestedAt, h.RotateRequestedAt = unixMilli(r.Pending.Logs), unixMilli(r.Pending.Rotate)
	h.probeRequestedAt, h.logLines = unixMilli(r.Pending.Probe), int32(r.Pending.LogLines)
	h.StagedAt = unixMilli(r.StagedAt)
	h.gateVersion = r.GateVersion
	h.urlVersion = int32(r.Versions.URL)
	h.trustVersion = int32(r.Versions.Trust)

	h.CertExpiresAt = 0
	if r.Credential.Keys.Enabled && r.Deleted == nil {
		h.CertExpiresAt = unixMilli(r.CertifiedTo)
	}
}

// FillRow fills in the fields of r that are kept in h rather than in the stored record.
func (h *Hot) FillRow(r *machine.Row) {
	r.WaitingOrders, r.ClaimedOrders = int(h.Orders.Waiting), int(h.Orders.Claimed)
	if h.oldSecretSeenAt != 0 {
		r.BehindAt = time.UnixMilli(h.oldSecretSeenAt).UTC()
	}
	if h.barredSecretSeenAt != 0 {
		r.BarredAt = time.UnixMilli(h.barredSecretSeenAt).UTC()
	}
}

// MaterialKinds lists the kinds of material for which the store tracks usage. The order is part of the storage format.
var MaterialKinds = []string{wire.MaterialGate, wire.MaterialURL, wire.MaterialTrust}

// LazyWrite describes what a store must record about a request, besides its time. A crash may lose this data.
type LazyWrite struct {
	UpdatesLastCheckIn bool    // the request updates the time of the machine's last check-in
	UsedRetiring       [3]bool // the machine used the retiring version of a material; indexed like MaterialKinds
}

// recordCheckIn fills in the lazy write for a check-in that was accepted and arrived in order.
func (t *LazyWrite) recordCheckIn(versions machine.MaterialVersions, c *machine.CheckIn) {
	t.UpdatesLastCheckIn = true
	t.UsedRetiring[1] = c.TargetVersions.URL != 0 && versions.URL != c.TargetVersions.URL && versions.URL >= c.RollingBack.URL
	t.UsedRetiring[2] = c.TargetVersions.Trust != 0 && versions.Trust != c.TargetVersions.Trust && versions.Trust >= c.RollingBack.Trust
}

// CheckIn answers the check-ins that change no row: plain, short and refused ones. For any other check-in, "done" is
// false, and the caller must pass c to Core.ApplyCheckIn.
func (h *Hot) CheckIn(c *store.CheckIn) (out store.CheckInResult, lazy LazyWrite, done bool, err error) {
	out = store.CheckInResult{
		Validity:   c.Presented.Validity(&h.Credential),
		Generation: h.Credential.Generation,
		Asked:      h.pendingRequests(),
		TargetKind: h.Credential.Keys.RequestedKind,
		HasOrders:  h.Orders.Announce && !h.cloneSuspected,
		Interval:   h.interval,
	}

	lazy = h.recordRefusal(out.Validity, c.At)
	lazy.UsedRetiring[0] = c.GateRetiring && (isAccepted(out.Validity) || out.Validity == machinecred.Behind)
	if !isAccepted(out.Validity) {
		return out, lazy, true, nil
	}

	clones := h.clones
	c.CloneDetected = clones.Observe(c.Header.AgentRunID, c.Header.LastMark, c.NextMarkBytes()) && !h.cloneSuspected
	plain := out.Validity == machinecred.Current && h.Credential.EverAccepted && !c.CloneDetected &&
		h.hasReportedState && h.instance == padInstanceID(c.Header.AgentRunID) && c.MatchesBody(h.bodyDigest) && h.gateVersion == c.GateVersion
	if c.IsShort && !plain {
		// Leave h.clones as it is. Otherwise, the full check-in would look like a repetition and reveal no clone.
		out.NeedFull = true
		return out, lazy, true, nil
	}

	h.clones = clones
	if !plain {
		err = h.charge(machine.CostWrite, out.Validity, c.MinInterval, c.At)
		lazy.UpdatesLastCheckIn = err != nil // a machine whose check-in is refused by the rate limit still counts as present
		return out, lazy, err != nil, err
	}

	out.Versions = machine.MaterialVersions{URL: int64(h.urlVersion), Trust: int64(h.trustVersion)}
	if !h.Sequence.ObserveLate(c.Header.AgentRunID, c.Header.Seq) {
		lazy.recordCheckIn(out.Versions, &c.CheckIn)
	}

	return out, lazy, true, nil
}

// recordRefusal records when a machine presented an old secret, or a secret instead of the required certificate.
func (h *Hot) recordRefusal(validity machinecred.Validity, at time.Time) LazyWrite {
	switch validity {
	case machinecred.Behind:
		h.oldSecretSeenAt = unixMilli(at)
	case machinecred.Barred:
		h.barredSecretSeenAt = unixMilli(at)
	}
	// Record a deleted machine's check-in too, so that its tombstone does not expire while it still sends check-ins.
	return LazyWrite{UpdatesLastCheckIn: validity == machinecred.Revoked}
}

// charge charges an authenticated request to the machine's rate limit.
func (h *Hot) charge(p machine.Cost, validity machinecred.Validity, minInterval time.Duration, at time.Time) error {
	if validity == machinecred.Next {
		p += machine.CostCredential
	}
	return limitError(h.rateLimiter.Charge(p, minInterval, at))
}

func limitError(wait time.Duration) error {
	if wait > 0 {
		return &store.LimitError{Wait: wait}
	}
	return nil
}

// HeldVersion returns the version of the given material that the machine last presented.
func (h *Hot) HeldVersion(kind string) int64 {
	switch kind {
	case wire.MaterialURL:
		return int64(h.urlVersion)
	case wire.MaterialTrust:
		return int64(h.trustVersion)
	}
	return h.gateVersion
}

func (h *Hot) pendingRequests() machine.PendingRequests {
	var a machine.PendingRequests
	if h.logsRequestedAt != 0 {
		a.Logs, a.LogLines = time.UnixMilli(h.logsRequestedAt).UTC(), int(h.logLines)
	}
	if h.probeRequestedAt != 0 {
		a.Probe = time.UnixMilli(h.probeRequestedAt).UTC()
	}
	if h.RotateRequestedAt != 0 {
		a.Rotate = time.UnixMilli(h.RotateRequestedAt).UTC()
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
