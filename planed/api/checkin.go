package api

import (
	"crypto/tls"
	"crypto/x509"
	"errors"
	"math/rand/v2"
	"net/http"
	"strconv"
	"strings"
	"time"

	"fleet.example/fleet/core/protocol/wire"
	"fleet.example/fleet/core/secret"
	"fleet.example/fleet/planed/ca"
	"fleet.example/fleet/planed/machine"
	"fleet.example/fleet/planed/machinecred"
	"fleet.example/fleet/planed/store"
)

// parseMachineBearer parses a machine's bearer token and returns the machine ID and the secret's digest. It returns
// a digest even for a malformed token, so that the token is refused exactly like a wrong secret (R22).
func parseMachineBearer(r *http.Request) (id string, presented secret.Digest) {
	token, _ := bearerToken(r)
	id, s, _ := strings.Cut(token.Reveal(), ".")
	return id, secret.FromString(s).Digest()
}

// identifyMachine identifies the machine that sent the request. If the connection was opened
// with a certificate, only the certificate identifies the machine, and headers are
// ignored (R27). If that certificate does not belong to a machine, the caller is
// unknown. On other connections, the bearer secret identifies the machine.
func (a *API) identifyMachine(r *http.Request) (id string, by machine.PresentedCredential) {
	if c := verifiedClientCert(r.TLS); c != nil {
		if id, err := a.MachineCA.MachineID(c, a.Now()); err == nil {
			return id, machine.PresentedCredential{Digest: secret.Digest(ca.KeyDigest(c)), IsCertKey: true}
		}
		return "", machine.PresentedCredential{IsCertKey: true}
	}
	id, presented := parseMachineBearer(r)
	return id, machine.Bearer(presented)
}

// verifiedClientCert returns the client certificate of the connection, or nil. Only the
// listener for mutual TLS requests client certificates. It verifies them against
// the plane's own roots.
func verifiedClientCert(s *tls.ConnectionState) *x509.Certificate {
	if s == nil || len(s.VerifiedChains) == 0 {
		return nil
	}
	return s.VerifiedChains[0][0]
}

// handleCheckIn handles POST /v1/check, which makes up nearly all of the traffic. It skips decoding if the body is
// unchanged since the machine's last check-in, and builds the answer without an encoder.
func (a *API) handleCheckIn(c *call) error {
	checkIn, err := parseCheckInEnvelope(c)
	if err != nil {
		return err
	}

	id, by := a.identifyMachine(c.r)
	now := a.Now()
	checkIn.Presented, checkIn.At = by, now
	checkIn.MarkToEcho, checkIn.IsPlaneURL = newEchoMark(), a.isOwnURLFunc
	checkIn.GateTokenVersion, checkIn.GateTokenRetiring = c.gateTokenUse.Version, c.gateTokenUse.Retiring
	checkIn.RotationTargets.URL, checkIn.RollingBackVersions.URL = a.signedSettingTarget(wire.MaterialURL).CheckInVersions()
	checkIn.RotationTargets.Trust, checkIn.RollingBackVersions.Trust = a.signedSettingTarget(wire.MaterialTrust).CheckInVersions()

	did, err := a.Store.CheckIn(c.ctx(), store.CheckIn{
		Machine: id, RateLimitInterval: a.CheckInPolicy.MinInterval(), CheckIn: checkIn,
		DecodeBody: func() (*wire.CheckBody, error) {
			var b wire.CheckBody
			return &b, decodeLenient(c.body, &b)
		},
	})

	c.retiringUseAttributed = did.Validity.IsAccepted() || did.Validity == machinecred.Behind
	if err != nil {
		if !errors.As(err, new(*store.RateLimitError)) {
			a.metrics.checkInsFailed.Inc()
		}
		return err
	}

	if did.NeedsFullCheckIn {
		c.w.WriteHeader(http.StatusResetContent)
		return nil
	}

	a.metrics.checkInsByValidity[did.Validity].Inc()
	switch did.Validity {
	case machinecred.Current:
	case machinecred.Next:
		a.metrics.credRotationsConfirmed.Inc()
	default:
		return a.refuseAndNoteOutdated(c, did.Validity, id)
	}

	a.metrics.observeClockSkew(checkIn.Header.MachineTime, now)
	c.setRollbackReceiptHeader()

	did.HasOrders = did.HasOrders && a.shouldAnnounceOrder(c.ctx(), id, now)
	interval := a.CheckInPolicy.CurrentInterval()
	if did.OwnInterval != 0 {
		interval = max(interval, a.capIntervalForCertRenewal(did.OwnInterval, by))
		a.OnCustomInterval(c.ctx(), interval)
	}

	if checkIn.IsShort && !a.needsFullAnswer(c, &did) {
		pace := wire.ShortIntervalFields(interval, a.CheckInPolicy.MinInterval(), a.CheckInPolicy.TestMinInterval)
		writeShortAnswer(c, wire.ShortCheckInAnswer{MachineID: id, CredentialGeneration: did.CredentialGeneration,
			EchoMark: checkIn.MarkToEchoBytes(), PlaneTime: now, IntervalFields: pace})
		return nil
	}

	b := append(c.checkInAnswerBuf[:0], `{"machine":"`...)
	b = append(b, id...)
	b = append(b, `","generation":`...)
	b = strconv.AppendInt(b, did.CredentialGeneration, 10)
	b = appendIntervals(b, a.CheckInPolicy, interval)
	b = append(b, `,"mark":"`...)
	b = append(b, checkIn.MarkToEchoBytes()...)
	b = append(b, `","plane_time":"`...)
	b = now.UTC().AppendFormat(b, "2006-01-02T15:04:05.000Z")

	b = append(b, '"')
	if did.PendingRequests != (machine.PendingRequests{}) {
		b = appendPendingRequests(b, did.PendingRequests, did.TargetCredentialKind)
	}

	b = a.appendVersionsToFetch(b, c.gateTokenUse.Version, did.ReportedMaterialVersions)
	if did.HasOrders {
		b = append(b, `,"orders_waiting":true`...)
	}
	if did.DiskForgot {
		b = append(b, `,"disk_forgot":true`...)
	}
	if checkIn.Header.SupportsShortForm {
		b = append(b, `,"short":true`...)
	}

	b = append(b, "}\n"...)
	// Do not set Content-Length: net/http adds it to a short answer itself, which
	// is faster.
	h := c.w.Header()
	h["Content-Type"] = jsonContentType
	h.Set("Date", now.UTC().Format(http.TimeFormat))
	c.w.Write(b)
	c.checkInAnswerBuf = b
	return nil
}

// capIntervalForCertRenewal limits the interval that a user set for a machine. A machine renews its certificate only after
// a check-in.
func (a *API) capIntervalForCertRenewal(own machine.OwnInterval, by machine.PresentedCredential) time.Duration {
	if by.IsCertKey {
		return min(own.Duration(), a.CertificateLifetime/4)
	}
	return own.Duration()
}

// refuseAndNoteOutdated is like credentialRefusal, for the requests with which a rejected machine tries to return. It
// records an outdated credential. If that fails, the machine's next request repeats it.
func (a *API) refuseAndNoteOutdated(c *call, s machinecred.Validity, id string) error {
	if s == machinecred.Behind || s == machinecred.Barred {
		a.Store.RecordStaleCredential(c.ctx(), id, a.CheckInPolicy, a.Now())
	}
	return credentialRefusal(s, id)
}

// parseCheckInEnvelope reads what a check-in of either form says about itself.
func parseCheckInEnvelope(c *call) (machine.CheckIn, error) {
	marks := c.r.Header[wire.HeaderCheckIn]
	if len(marks) == 0 {
		if short, err := wire.ParseShortCheckIn(c.body); err == nil {
			return machine.CheckIn{Header: short.Header, BodyDigest: machine.DigestOfShort(short.BodyDigest), IsShort: true}, nil
		}
	}

	if len(marks) != 1 {
		return machine.CheckIn{}, badRequestf("the request must have exactly one %s header", wire.HeaderCheckIn)
	}

	mark, err := wire.ParseCheckInHeader(marks[0])
	if err != nil {
		return machine.CheckIn{}, badRequestf("%s", err)
	}

	return machine.CheckIn{Header: mark, BodyDigest: machine.DigestBody(c.body)}, nil
}

// needsFullAnswer reports whether the answer to a check-in has anything that a wire.ShortCheckInAnswer cannot hold.
func (a *API) needsFullAnswer(c *call, did *store.CheckInResult) bool {
	if did.HasOrders || did.DiskForgot || did.PendingRequests != (machine.PendingRequests{}) {
		return true
	}
	toFetch := a.appendVersionsToFetch(c.checkInAnswerBuf[:0], c.gateTokenUse.Version, did.ReportedMaterialVersions)
	return len(toFetch) > 0
}

func writeShortAnswer(c *call, answer wire.ShortCheckInAnswer) {
	c.checkInAnswerBuf = answer.AppendHeaderValue(c.checkInAnswerBuf[:0])
	h := c.w.Header()
	h[wire.HeaderCheckIn] = []string{string(c.checkInAnswerBuf)}
	h["Date"] = nil // net/http then sends none
	c.w.WriteHeader(http.StatusNoContent)
}

// appendVersionsToFetch adds the versions of material that the machine should fetch.
func (a *API) appendVersionsToFetch(b []byte, gate int64, versions machine.MaterialVersions) []byte {
	next := `,"want":{"`
	add := func(kind string, version int64, ok bool) {
		if ok {
			b = append(append(append(b, next...), kind...), `":`...)
			b = strconv.AppendInt(b, version, 10)
			next = `,"`
		}
	}

	if a.Gate != nil {
		v, ok := a.Gate.VersionToFetch(gate)
		add(wire.MaterialGate, v, ok)
	}

	v, ok := a.signedSettingTarget(wire.MaterialURL).VersionToFetch(versions.URL)
	add(wire.MaterialURL, v, ok)
	v, ok = a.signedSettingTarget(wire.MaterialTrust).VersionToFetch(versions.Trust)
	add(wire.MaterialTrust, v, ok)
	if next == `,"` {
		b = append(b, '}')
	}

	return b
}

// appendIntervals adds the fields that tell the machine when to check in next.
func appendIntervals(b []byte, p machine.Policy, interval time.Duration) []byte {
	b = append(b, `,"interval_s":`...)
	b = appendSeconds(b, interval)
	b = append(b, `,"min_gap_s":`...)
	b = appendSeconds(b, p.MinInterval())
	if p.TestMinInterval > 0 {
		b = append(b, `,"test_floor_s":`...)
		b = appendSeconds(b, p.TestMinInterval)
	}
	return b
}

func appendSeconds(b []byte, d time.Duration) []byte {
	return strconv.AppendFloat(b, d.Seconds(), 'f', -1, 64)
}

// newEchoMark returns 16 random characters of a-z and 2-7.
func newEchoMark() (m [16]byte) {
	const alphabet = "abcdefghijklmnopqrstuvwxyz234567"
	// The mark is not a secret. It only has to differ from other marks.
	for half := range 2 {
		for i, v := 8*half, rand.Uint64(); i < 8*half+8; i, v = i+1, v>>5 {
			m[i] = alphabet[v&31]
		}
	}
	return m
}

func appendPendingRequests(b []byte, asked machine.PendingRequests, toward machinecred.Kind) []byte {
	b = append(b, `,"requests":{`...)
	sep := ""
	for _, q := range []struct {
		name string
		at   time.Time
	}{{"logs", asked.LogsRequestedAt}, {"rotate", asked.RotateRequestedAt}, {"probe", asked.ProbeRequestedAt}} {
		if q.at.IsZero() {
			continue
		}
		b = append(b, sep...)
		b = append(b, '"')
		b = append(b, q.name...)
		b = append(b, `":"`...)
		b = q.at.UTC().AppendFormat(b, time.RFC3339Nano)
		b = append(b, '"')
		sep = ","
	}

	if asked.LogLines > 0 && !asked.LogsRequestedAt.IsZero() {
		b = append(b, `,"log_lines":`...)
		b = strconv.AppendInt(b, int64(asked.LogLines), 10)
	}

	if word := machine.CredentialKindName(toward); word != "" && !asked.RotateRequestedAt.IsZero() {
		b = append(b, `,"rotate_kind":"`...)
		b = append(b, word...)
		b = append(b, '"')
	}

	return append(b, '}')
}

// stageCredentialRotation handles POST /v1/credential/rotate (R20).
func (a *API) stageCredentialRotation(c *call) error {
	var req wire.RotateRequest
	if err := decodeLenient(c.body, &req); err != nil {
		return err
	}

	digest, err := secret.ParseDigest(req.NewSecretDigest)
	if err != nil {
		return badRequestf("%s", err)
	}

	join, err := parseJoinRequest(req.Join)
	if err != nil {
		return err
	}

	id, by := a.identifyMachine(c.r)
	did, err := a.Store.StageRotation(c.ctx(), store.CredentialRotation{
		Machine: id, Presented: by, NewGeneration: req.NewGeneration, NewSecretDigest: digest, Join: join,
		At: a.Now(), RateLimitInterval: a.CheckInPolicy.MinInterval(),
	})
	if did.PresentedValidity == machinecred.Next {
		a.metrics.credRotationsConfirmed.Inc()
	}
	if did.Staged {
		a.metrics.credRotationsStaged.Inc()
	}
	if err != nil {
		return err
	}

	a.attributeRetiringUse(c, id, did.PresentedValidity)
	if err := credentialRefusal(did.PresentedValidity, id); err != nil {
		return err
	}

	return c.respond(wire.RotateAnswer{MachineID: id, NewGeneration: req.NewGeneration, Joined: did.Joined})
}

// parseJoinRequest checks RotateRequest.Join, which can be nil.
func parseJoinRequest(j *wire.Joining) (*machine.JoinRequest, error) {
	if j == nil {
		return nil, nil
	}
	installation, err := parseDigest("join.installation_digest", j.InstallationDigest)
	if err != nil {
		return nil, err
	}
	if len(j.SealedAudienceKey) > wire.MaxSealedAudienceKey {
		return nil, badRequestf("join.sealed_address is longer than %d bytes", wire.MaxSealedAudienceKey)
	}
	return &machine.JoinRequest{Installation: installation, SealedAudienceKey: j.SealedAudienceKey}, nil
}
