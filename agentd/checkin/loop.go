package checkin

import (
	"context"
	"crypto/rand"
	"encoding/base32"
	"encoding/json"
	"errors"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/hashicorp/go-hclog"

	"fleet.example/fleet/agentd/clock"
	"fleet.example/fleet/agentd/credential"
	"fleet.example/fleet/agentd/plane"
	"fleet.example/fleet/core/protocol/wire"
)

const (
	wakeInterval     = 15 * time.Second
	noCredentialWait = time.Hour // how long the loop waits if the machine has no credential or was deleted

	// These constants control how a deleted machine asks the plane whether it is still deleted. It first asks
	// an hour after agentd starts, because some machines run only a few hours a day. It then asks once a day,
	// and gives up 30 days after the deletion. Each attempt times out after deletionRecheckTimeout.
	firstDeletionRecheck    = time.Hour
	deletionRecheckInterval = 24 * time.Hour
	deletionRecheckTimeout  = 15 * time.Minute
	deletionRecheckWindow   = 30 * 24 * time.Hour
	finalCheckInTimeout     = 5 * time.Second // time limit for the last check-in before agentd stops
	followUpTimeout         = time.Minute
	// firstCheckInWindow is how long the first check-in counts as under way. A loop without a credential never makes one.
	firstCheckInWindow = time.Minute
)

// PlaneClient is a client for the plane.
type PlaneClient interface {
	CheckIn(ctx context.Context, cred credential.Credential, mark wire.CheckInHeader, body []byte) (*wire.CheckAnswer, error)
	credential.Rotator
	Close()
}

// Loop is the check-in loop of one run of agentd.
type Loop struct {
	Credentials *credential.Store
	// Dial returns a client for the given plane URL, trust roots and gate token. The loop calls it again after
	// Reload.
	Dial func(credential.PlaneConfig, *wire.CredentialGate) (PlaneClient, error)
	// BuildBody returns the content of a check-in. It must not access the disk.
	BuildBody func() wire.CheckBody
	// OnBlockerChange is called whenever a blocker may need to be raised or cleared: when the credential's state, the
	// result of the last credential write, ClockProblem or CertificateProblem changes.
	OnBlockerChange func()
	// OnClockOffsetChange is called when the clock offset to the plane has changed by more than `skewThreshold` since the
	// previous call (or from zero, at first). Calls are at least `minSkewInterval` apart, unless the machine's clock
	// was set in between. The callback must not block.
	OnClockOffsetChange func()
	// OnAccepted, if it is not nil, is called with the plane's answer to each accepted check-in. It must
	// not block.
	OnAccepted func(*wire.CheckAnswer)
	// OnFailed, if it is not nil, is called after each check-in that fails. It must not block.
	OnFailed func()
	// OnFollowUpDone, if it is not nil, is called after the work that follows a check-in, which reads and may change the
	// credential files. It may use the disk.
	OnFollowUpDone func()
	// DiskResetsOnReboot, if it is not nil, reports whether the next boot will undo changes to the credential files. The loop
	// then follows no request to rotate or to move, which would lock the machine out. It must not block.
	DiskResetsOnReboot func() bool
	// SignReadmission, if it is not nil, adds the installation's digest and the signature to a request. It may use the disk.
	SignReadmission func(planeURL string, req *wire.Readmission) error
	// MutualTLS is nil if the machine can use only bearer tokens.
	MutualTLS *MutualTLS
	Log       hclog.Logger
	// Clock detects system sleep and changes to the wall clock. If Clock is nil, the loop trusts the time that
	// the Now function returns.
	Clock *clock.Watcher
	Now   func() time.Time // reads the wall clock; defaults to the time from Clock, or to time.Now

	agentRunID       string
	checkInRequested chan struct{}
	wakeWorker       chan struct{}
	reload           chan struct{}
	redial           chan struct{} // signals that the gate token or the plane's URL changed

	// Only Run's goroutine uses these fields.
	seq                  uint64
	lastEchoMark         string
	bearerClient         PlaneClient
	clientGateVersion    int64  // gate token version that l.client presents
	planeURL             string // plane URL that l.client uses
	lastCheckInURL       string // the URL to which the last check-in was sent
	pacer                pacer
	dueAt                time.Time
	lastStartedAt        time.Time // when the last check-in began
	firstRevokedAnswerAt time.Time // when the plane first answered `revoked`
	recheckDeletionAt    time.Time // when a deleted machine next asks the plane to confirm the deletion

	mu                      sync.Mutex
	lastResult              wire.LastCheckIn
	elapsedAtLastCheckIn    time.Duration // Clock.Elapsed at the last check-in; setting the clock does not change it
	elapsedAtInit           time.Duration // Clock.Elapsed at Init
	lastAcceptedAt          time.Time
	elapsedAtLastAccept     time.Duration // Clock.Elapsed at the last accepted check-in
	clockProblem            string        // the result of ClockProblem
	clockOffset             *time.Duration
	lastPlaneTime           time.Time     // the plane's clock at its last answer
	elapsedAtPlaneTime      time.Duration // Clock.Elapsed at that answer
	lastNotifiedOffset      time.Duration // the offset when OnClockOffsetChange was last called
	elapsedAtOffsetNotice   time.Duration // Clock.Elapsed when OnClockOffsetChange was last called
	clockWasSet             bool          // the machine's clock has been set since OnClockOffsetChange was last called
	openPlaneRequests       wire.Requests
	wantGateVersion         int64                 // version of the gate token that the plane wants machines to use
	wantSettingVersions     map[string]int64      // for each kind of material, the version that the plane wants machines to use
	unansweredCount         int                   // check-ins in a row without an answer
	mustAskPreviousPlane    bool                  // the worker must ask the previous plane for newer signed statements
	mustFetchNewerStatement bool                  // a check-in was refused, so the worker must look for a newer signed statement
	acceptedCredential      credential.Credential // credential that the last accepted check-in presented
	mustRefetchGateToken    bool                  // a check-in was refused, possibly because of the gate token
	gateFetchSawDeletion    bool                  // a request for the gate token revealed that this machine was deleted
	readmission             readmissionBackoff
	workerClient            PlaneClient
	stoppedAsDeleted        bool // the machine was deleted: no check-ins until recheckDeletionAt
	acceptedAfterDeletion   bool // the plane accepted a check-in although this machine is marked as deleted
}

// Init prepares the loop. It must be called before any other method.
func (l *Loop) Init() {
	var b [10]byte
	rand.Read(b[:])
	l.agentRunID = strings.ToLower(base32.StdEncoding.EncodeToString(b[:]))
	l.checkInRequested, l.wakeWorker, l.reload, l.redial = make(chan struct{}, 1), make(chan struct{}, 1), make(chan struct{}, 1), make(chan struct{}, 1)
	l.pacer = newPacer()

	switch {
	case l.Now != nil:
	case l.Clock != nil:
		l.Now = l.Clock.Now
	default:
		l.Now = time.Now
	}

	l.Now = stripMonotonic(l.Now)
	if l.Clock == nil {
		l.Clock = clock.New(clock.WallOnlySource(l.Now))
	}

	l.lastResult.IntervalS = l.pacer.interval.Seconds()
	l.elapsedAtInit = l.Clock.Elapsed()
}

// stripMonotonic removes the monotonic clock reading, which stops while the machine
// sleeps.
func stripMonotonic(now func() time.Time) func() time.Time {
	return func() time.Time { return now().Round(0) }
}

// CheckInSoon requests a check-in as soon as the minimum time between check-ins has passed (R10).
func (l *Loop) CheckInSoon() { trySignal(l.checkInRequested) }

// NotifyReloaded tells the loop that Credentials and MutualTLS.Certs have reread their files.
func (l *Loop) NotifyReloaded() { trySignal(l.reload) }

func trySignal(ch chan struct{}) {
	select {
	case ch <- struct{}{}:
	default:
	}
}

// LastResult returns the result of the last check-in, or nil before the first one.
func (l *Loop) LastResult() *wire.LastCheckIn {
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.lastResult.At.IsZero() {
		return nil
	}
	last := l.lastResult
	last.LastOKAt = wire.TimeOrNil(l.lastAcceptedAt)
	last.AgeS = max(0, l.Clock.Elapsed()-l.elapsedAtLastCheckIn).Seconds()
	return &last
}

// LastAcceptedAge returns how long ago the plane last accepted a check-in. ok is false if it has accepted none since agentd
// started. Setting the clock does not change the result.
func (l *Loop) LastAcceptedAge() (age time.Duration, ok bool) {
	l.mu.Lock()
	defer l.mu.Unlock()
	return max(0, l.Clock.Elapsed()-l.elapsedAtLastAccept), !l.lastAcceptedAt.IsZero()
}

// IsFirstCheckInPending reports whether the first check-in has no result yet.
func (l *Loop) IsFirstCheckInPending() bool {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.lastResult.At.IsZero() && l.Clock.Elapsed()-l.elapsedAtInit < firstCheckInWindow
}

// WasRecentlyAccepted reports whether the plane has accepted a check-in within the last two intervals plus 20 seconds.
func (l *Loop) WasRecentlyAccepted() bool {
	age, ok := l.LastAcceptedAge()
	l.mu.Lock()
	defer l.mu.Unlock()
	return ok && age <= 2*seconds(l.lastResult.IntervalS)+20*time.Second
}

// ClockProblem describes the clock error that makes this machine reject the plane's certificate. It returns ""
// if there is no such error.
func (l *Loop) ClockProblem() string {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.clockProblem
}

// ClockOffset returns the plane's clock minus the machine's, or nil before the first
// answer.
func (l *Loop) ClockOffset() *time.Duration {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.clockOffset
}

// PlaneNow returns the present by the plane's clock. "known" is false before the first answer. Unlike the machine's time plus
// ClockOffset, the result stays correct if the machine's clock is set.
func (l *Loop) PlaneNow() (now time.Time, known bool) {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.lastPlaneTime.Add(l.Clock.Elapsed() - l.elapsedAtPlaneTime), l.clockOffset != nil
}

// Run makes check-ins until the context ends.
func (l *Loop) Run(ctx context.Context) {
	var wg sync.WaitGroup
	defer wg.Wait()

	wctx, cancel := context.WithCancel(ctx)
	defer cancel()

	wg.Go(func() { l.runFollowUpWorker(wctx) })
	l.dueAt = l.Now()
	l.resetClientAndDeletion()

	for {
		if !l.waitUntilDue(ctx) {
			return
		}

		l.advanceDeletionRecheck()
		cred, ok := l.credentialToPresent()
		if !ok {
			l.dueAt = l.Now().Add(noCredentialWait)
			continue
		}

		if a, ok := l.chooseAuth(cred); ok {
			l.checkIn(ctx, a)
		} else {
			l.postponeUntilCertRenewed()
		}
	}
}

// waitUntilDue returns true when a check-in is due, and false when the context ended.
func (l *Loop) waitUntilDue(ctx context.Context) bool {
	for {
		// Read the time before calling Poll. Otherwise, if the machine slept right after Poll, the next check-in would
		// start without waiting for the clock to be synchronized.
		now := l.Now()
		// Compare the clocks before every wait, in case the wall clock was set during the last check-in. A check-in takes
		// up to 30 seconds, and a machine often sets its clock soon after booting. If the clock was set back,
		// l.lastStartedAt is in the future, and the next check-in would wait until then.
		if c := l.Clock.Poll(); c.IsSignificant() {
			l.Log.Info("the machine slept or its clock was set", "slept", c.Slept.Round(time.Second), "stepped", c.Stepped.Round(time.Second))
			if l.bearerClient != nil {
				l.bearerClient.Close()
			}
			if l.MutualTLS != nil {
				l.MutualTLS.close()
			}

			// The agent accepts a deletion only after two `revoked` answers a minute apart. A clock step could make
			// that minute seem to have passed, so forget the first answer.
			l.dueAt, l.lastStartedAt, l.firstRevokedAnswerAt = l.Now(), time.Time{}, time.Time{}
			l.mu.Lock()
			l.clockWasSet = true
			l.mu.Unlock()
			continue
		}

		if earliest := l.lastStartedAt.Add(l.pacer.minInterval); !l.lastStartedAt.IsZero() && l.dueAt.Before(earliest) {
			l.dueAt = earliest
		}

		wait := l.dueAt.Sub(now)
		if wait <= 0 {
			if wait = l.Clock.NextSyncWait(l.pacer.maxClockSyncWait()); wait == 0 {
				return ctx.Err() == nil
			}
		}

		t := time.NewTimer(min(wait, wakeInterval))
		select {
		case <-ctx.Done():
			t.Stop()
			return false
		case <-l.checkInRequested:
			l.dueAt, l.pacer.waitWasCutShort = now, true
		case <-l.reload:
			l.resetClientAndDeletion()
			l.pacer.consecutiveFailures, l.firstRevokedAnswerAt = 0, time.Time{}
			l.dueAt = now
		case <-l.redial:
			l.reopenClient()
		case <-t.C:
		}

		t.Stop()
	}
}

// resetClientAndDeletion sets up the loop's state. Call it each time Credentials has read the credential files.
func (l *Loop) resetClientAndDeletion() {
	l.reopenClient()
	l.mu.Lock()
	l.stoppedAsDeleted = l.Credentials.Status().Revoked
	l.mu.Unlock()
	l.recheckDeletionAt = l.Now().Add(firstDeletionRecheck)
}

// advanceDeletionRecheck lets a deleted machine resume its check-ins at l.recheckDeletionAt, because the plane may have
// reported the deletion by mistake. The check-ins stop again if the plane does not answer in time.
func (l *Loop) advanceDeletionRecheck() {
	st, now := l.Credentials.Status(), l.Now()
	l.mu.Lock()
	defer l.mu.Unlock()

	switch {
	case !st.Revoked || now.Before(l.recheckDeletionAt):
	case !l.stoppedAsDeleted: // the plane did not answer within deletionRecheckTimeout
		l.stoppedAsDeleted, l.recheckDeletionAt = true, now.Add(deletionRecheckInterval)
	case now.Sub(st.RevokedAt) < deletionRecheckWindow:
		l.Log.Info("asking the plane again whether this machine was deleted")
		l.stoppedAsDeleted, l.recheckDeletionAt = false, now.Add(deletionRecheckTimeout)
		l.pacer, l.firstRevokedAnswerAt = newPacer(), time.Time{}
	}
}

// reopenClient makes the client for the plane. The plane's URL and roots come from memory, because reading a file could
// block (R17).
func (l *Loop) reopenClient() {
	if l.bearerClient != nil {
		l.bearerClient.Close()
		l.bearerClient = nil
	}

	if r := l.MutualTLS; r != nil {
		r.close()
		r.nextAuthChoice, r.consecutiveRefusals, r.unansweredCount = newest, 0, 0
	}

	p, gate := l.Credentials.PlaneAndGate()
	l.clientGateVersion = 0
	if gate != nil {
		l.clientGateVersion = gate.Version
	}

	if p != nil {
		c, err := l.Dial(*p, gate)
		if err != nil {
			l.Log.Error("cannot use the stored plane configuration", "error", err)
		} else {
			l.bearerClient, l.planeURL = c, p.URL
		}
	}

	l.mu.Lock()
	l.workerClient = l.bearerClient
	if r := l.MutualTLS; r != nil {
		r.acceptedAuth, r.sharedClient, r.mustRenew, r.certRequestRefused, r.switchingToBearer = nil, nil, false, false, false
	}
	l.mu.Unlock()
}

// credentialToPresent returns the credential to present. It returns false if there is no
// credential or no plane, or if the machine was deleted.
func (l *Loop) credentialToPresent() (credential.Credential, bool) {
	l.mu.Lock()
	stopped := l.stoppedAsDeleted
	l.mu.Unlock()
	if l.bearerClient == nil || stopped {
		return credential.Credential{}, false
	}
	return l.Credentials.CredentialToPresent()
}

func (l *Loop) checkIn(ctx context.Context, a checkInAuth) {
	l.lastStartedAt = l.Now()
	began := time.Now()
	l.seq++
	var answer *wire.CheckAnswer

	client, err := l.clientFor(a)
	if err == nil {
		answer, err = client.CheckIn(ctx, a.bearer, l.header(), l.encodeBody(a, wire.Lifecycle{State: wire.ReportedRunning}))
	}
	if ctx.Err() != nil {
		return
	}

	now := l.Now()
	var wait time.Duration
	switch {
	case err == nil:
		l.firstRevokedAnswerAt = time.Time{}
		l.lastEchoMark = answer.EchoMark
		wait = l.pacer.delayAfterSuccess(answer, l.Credentials.UpdateTestLabMode(answer.TestIntervalFloorS > 0))
		l.recordAcceptedAuth(a, answer.CredentialGeneration, now)
		l.Credentials.MarkGateAccepted(l.clientGateVersion)
		l.recordAcceptedAnswer(answer, now, time.Since(began))

		l.mu.Lock()
		l.acceptedCredential = a.bearer
		l.wantGateVersion, l.wantSettingVersions = answer.WantMaterialVersions[wire.MaterialGate], answer.WantMaterialVersions
		l.mustRefetchGateToken, l.gateFetchSawDeletion = false, false
		l.readmission = readmissionBackoff{}
		l.acceptedAfterDeletion = l.acceptedAfterDeletion || l.Credentials.Status().Revoked
		l.mu.Unlock()

		if l.OnAccepted != nil { // first, because the answer can change the result of DiskResetsOnReboot
			l.OnAccepted(answer)
		}
		trySignal(l.wakeWorker)
	case a.keyPair != nil:
		wait = l.handleMTLSFailure(a, err, now)
	default:
		wait = l.handleCheckInFailure(a.bearer, err, now)
	}

	if err != nil && l.OnFailed != nil {
		l.OnFailed()
	}

	l.recordClockProblem(err)
	l.countUnanswered(err)
	l.dueAt = l.lastStartedAt.Add(wait)
	l.recordCheckInResult(err, now, wait)
}

var errCertificateExpired = errors.New("the client certificate has expired; requesting another one")

func (l *Loop) header() wire.CheckInHeader {
	return wire.CheckInHeader{AgentRunID: l.agentRunID, Seq: l.seq, LastMark: l.lastEchoMark, MachineTime: l.Now()}
}

// skewThreshold is how far the clock offset must move before OnClockOffsetChange is called. Smaller changes are usually
// caused by slow answers.
const skewThreshold = 5 * time.Second

// minSkewInterval is the minimum time between calls to OnClockOffsetChange. Without it, a compromised plane could make the machine
// run its probes after every check-in.
const minSkewInterval = time.Minute

// encodeBody returns the body of a check-in, at most wire.MaxCheckInBodyBytes bytes long. If the presented secret or key was
// created for a rotation request, the body echoes that request (R16). The plane ignores an echo that matches
// none of its requests.
func (l *Loop) encodeBody(a checkInAuth, lifecycle wire.Lifecycle) []byte {
	b := l.BuildBody()
	b.Lifecycle, b.CheckInURL = lifecycle, l.lastCheckInURL
	if at := a.rotationRequestedAt(); !at.IsZero() {
		b.EchoedRequests.RotateRequestedAt = &at
	}

	if b.Readiness != nil {
		all := b.Readiness.Blockers
		kept := slices.Clone(all[:min(len(all), wire.MaxBlockers)])
		for i := range kept {
			kept[i].Detail, kept[i].Remedy = truncateAtWord(kept[i].Detail), truncateAtWord(kept[i].Remedy)
		}
		b.Readiness = &wire.CheckReadiness{Blockers: kept}
	}

	out, err := json.Marshal(b)
	if err != nil || len(out) > wire.MaxCheckInBodyBytes { // cannot happen, because BuildBody limits the other fields
		out, _ = json.Marshal(wire.CheckBody{Lifecycle: lifecycle})
	}

	return out
}

// truncateAtWord truncates a long text and appends an ellipsis. It cuts only between words, because the plane removes network
// addresses from the text (R18) and would not recognize half an address.
func truncateAtWord(s string) string {
	if len(s) <= wire.MaxBlockerText {
		return s
	}
	const mark = "…"
	return s[:strings.LastIndexByte(s[:wire.MaxBlockerText-len(mark)], ' ')+1] + mark
}

// SendFinalCheckIn sends the final check-in before agentd stops, without waiting for the minimum time between check-ins (R10,
// R11). It uses its own short deadline, because the agent's context is already cancelled. Call it only from Run
// or after Run has returned.
func (l *Loop) SendFinalCheckIn(reason string) error {
	cred, ok := l.credentialToPresent()
	if !ok {
		return nil
	}

	a, ok := l.chooseAuth(cred)
	if !ok {
		return errCertificateExpired
	}

	ctx, cancel := context.WithTimeout(context.Background(), finalCheckInTimeout)
	defer cancel()

	client, err := l.clientFor(a)
	if err != nil {
		return err
	}

	for {
		l.seq++
		_, err = client.CheckIn(ctx, a.bearer, l.header(), l.encodeBody(a, wire.Lifecycle{State: wire.ReportedStopping, StopReason: &reason}))
		// The plane may rate-limit a machine that has restarted many times (R9). If so, wait and resend this
		// check-in, because no later check-in would report the stop.
		r, ok := errors.AsType[*plane.Refusal](err)
		if !ok || r.RetryAfter <= 0 {
			return err
		}
		if end, _ := ctx.Deadline(); time.Until(end) <= r.RetryAfter {
			return err
		}
		time.Sleep(r.RetryAfter)
	}
}
