package check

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
	wakeInterval = 15 * time.Second
	idleWait     = time.Hour // how long the loop waits if the machine has no credential or was deleted

	// These constants control how a deleted machine asks the plane whether it is still deleted. It first asks
	// an hour after agentd starts, because some machines run only a few hours a day. It then asks once a day,
	// and gives up 30 days after the deletion. Each attempt times out after deletionRecheckTimeout.
	askAgainFirst           = time.Hour
	deletionRecheckInterval = 24 * time.Hour
	deletionRecheckTimeout  = 15 * time.Minute
	askAgainFor             = 30 * 24 * time.Hour
	lastBudget              = 5 * time.Second // time limit for the last check-in before agentd stops
	workBudget              = time.Minute
	// firstCheckInWindow is how long the first check-in counts as under way. A loop without a credential never makes one.
	firstCheckInWindow = time.Minute
)

// Plane is a client for the plane.
type Plane interface {
	CheckIn(ctx context.Context, cred credential.Credential, mark wire.CheckHeader, body []byte) (*wire.CheckAnswer, error)
	credential.Rotator
	Close()
}

// Loop is the check-in loop of one run of agentd.
type Loop struct {
	Store *credential.Store
	// Dial returns a client for the given plane URL, trust roots and gate token. The loop calls it again after
	// Reload.
	Dial func(credential.Plane, *wire.CredentialGate) (Plane, error)
	// Body returns the content of a check-in. It must not access the disk.
	Body func() wire.CheckBody
	// Changed is called whenever a blocker may need to be raised or cleared: when the credential's state, the
	// result of the last credential write, ClockProblem or CertificateProblem changes.
	Changed func()
	// Skewed is called when the clock offset to the plane has changed by more than `offsetMatters` since the
	// previous call (or from zero, at first). Calls are at least `minSkewInterval` apart, unless the machine's clock
	// was set in between. Skewed must not block.
	Skewed func()
	// Accepted, if it is not nil, is called with the plane's answer to each accepted check-in. It must
	// not block.
	Accepted func(*wire.CheckAnswer)
	// Failed, if it is not nil, is called after each check-in that fails. It must not block.
	Failed func()
	// Worked, if it is not nil, is called after the work that follows a check-in, which reads and may change the
	// credential files. It may use the disk.
	Worked func()
	// DiskForgets, if it is not nil, reports whether the next boot will undo changes to the credential files. The loop
	// then follows no request to rotate or to move, which would lock the machine out. It must not block.
	DiskForgets func() bool
	// SignReadmission, if it is not nil, adds the installation's digest and the signature to a request. It may use the disk.
	SignReadmission func(planeURL string, req *wire.Readmission) error
	// MutualTLS is nil if the machine can use only bearer tokens.
	MutualTLS *MutualTLS
	Log       hclog.Logger
	// Clock detects system sleep and changes to the wall clock. If Clock is nil, the loop trusts the time that
	// the Now function returns.
	Clock *clock.Watch
	Now   func() time.Time // reads the wall clock; defaults to the time from Clock, or to time.Now

	instance string
	kick     chan struct{}
	work     chan struct{}
	reload   chan struct{}
	redial   chan struct{} // signals that the gate token or the plane's URL changed

	// Only Run's goroutine uses these fields.
	seq       uint64
	mark      string
	client    Plane
	gate      int64  // gate token version that l.client presents
	home      string // plane URL that l.client uses
	url       string // the URL to which the last check-in was sent
	pace      pace
	due       time.Time
	started   time.Time // when the last check-in began
	revokedAt time.Time // when the plane first answered `revoked`
	askAgain  time.Time // when a deleted machine next asks the plane to confirm the deletion

	mu                  sync.Mutex
	last                wire.LastCheck
	lastElapsed         time.Duration // Clock.Elapsed at the last check-in; setting the clock does not change it
	initElapsed         time.Duration // Clock.Elapsed at Init
	lastOK              time.Time
	okElapsed           time.Duration // Clock.Elapsed at the last accepted check-in
	clockProblem        string        // the result of ClockProblem
	offset              *time.Duration
	planeTime           time.Time     // the plane's clock at its last answer
	planeElapsed        time.Duration // Clock.Elapsed at that answer
	reportedOffset      time.Duration // the offset when Skewed was last called
	skewedElapsed       time.Duration // Clock.Elapsed when Skewed was last called
	clockSet            bool          // the machine's clock has been set since Skewed was last called
	requests            wire.Requests
	wantGate            int64                 // version of the gate token that the plane wants machines to use
	want                map[string]int64      // for each kind of material, the version that the plane wants machines to use
	unanswered          int                   // check-ins in a row without an answer
	askPrevious         bool                  // the worker must ask the previous plane for newer signed statements
	seekStatement       bool                  // a check-in was refused, so the worker must look for a newer signed statement
	answered            credential.Credential // credential that the last accepted check-in presented
	unauthorizedCheckIn bool                  // a check-in was refused, possibly because of the gate token
	deleted             bool                  // a request for the gate token revealed that this machine was deleted
	readmission         readmission
	workerPlane         Plane
	stopped             bool // the machine was deleted: no check-ins until askAgain
	returned            bool // the plane accepted a check-in although this machine is marked as deleted
}

// Init prepares the loop. It must be called before any other method.
func (l *Loop) Init() {
	var b [10]byte
	rand.Read(b[:])
	l.instance = strings.ToLower(base32.StdEncoding.EncodeToString(b[:]))
	l.kick, l.work, l.reload, l.redial = make(chan struct{}, 1), make(chan struct{}, 1), make(chan struct{}, 1), make(chan struct{}, 1)
	l.pace = newPace()

	switch {
	case l.Now != nil:
	case l.Clock != nil:
		l.Now = l.Clock.Now
	default:
		l.Now = time.Now
	}

	l.Now = stripMonotonic(l.Now)
	if l.Clock == nil {
		l.Clock = clock.New(clock.Fixed(l.Now))
	}

	l.last.IntervalS = l.pace.interval.Seconds()
	l.initElapsed = l.Clock.Elapsed()
}

// stripMonotonic removes the monotonic clock reading, which stops while the machine
// sleeps.
func stripMonotonic(now func() time.Time) func() time.Time {
	return func() time.Time { return now().Round(0) }
}

// Kick requests a check-in as soon as the minimum time between check-ins has passed (R10).
func (l *Loop) Kick() { poke(l.kick) }

// Reload tells the loop that Store and MutualTLS.Certs have reread their files.
func (l *Loop) Reload() { poke(l.reload) }

func poke(ch chan struct{}) {
	select {
	case ch <- struct{}{}:
	default:
	}
}

// Status returns the result of the last check-in, or nil before the first one.
func (l *Loop) Status() *wire.LastCheck {
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.last.At.IsZero() {
		return nil
	}
	last := l.last
	last.OKAt = wire.TimeOf(l.lastOK)
	last.AgeS = max(0, l.Clock.Elapsed()-l.lastElapsed).Seconds()
	return &last
}

// Answered returns how long ago the plane last accepted a check-in. ok is false if it has accepted none since agentd
// started. Setting the clock does not change the result.
func (l *Loop) Answered() (age time.Duration, ok bool) {
	l.mu.Lock()
	defer l.mu.Unlock()
	return max(0, l.Clock.Elapsed()-l.okElapsed), !l.lastOK.IsZero()
}

// Starting reports whether the first check-in has no result yet.
func (l *Loop) Starting() bool {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.last.At.IsZero() && l.Clock.Elapsed()-l.initElapsed < firstCheckInWindow
}

// Fresh reports whether the plane has accepted a check-in within the last two intervals plus 20 seconds.
func (l *Loop) Fresh() bool {
	age, ok := l.Answered()
	l.mu.Lock()
	defer l.mu.Unlock()
	return ok && age <= 2*seconds(l.last.IntervalS)+20*time.Second
}

// ClockProblem describes the clock error that makes this machine reject the plane's certificate. It returns ""
// if there is no such error.
func (l *Loop) ClockProblem() string {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.clockProblem
}

// Offset returns the plane's clock minus the machine's, or nil before the first
// answer.
func (l *Loop) Offset() *time.Duration {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.offset
}

// PlaneNow returns the present by the plane's clock. "known" is false before the first answer. Unlike the machine's time plus
// Offset, the result stays right when somebody sets the machine's clock.
func (l *Loop) PlaneNow() (now time.Time, known bool) {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.planeTime.Add(l.Clock.Elapsed() - l.planeElapsed), l.offset != nil
}

// Run makes check-ins until the context ends.
func (l *Loop) Run(ctx context.Context) {
	var wg sync.WaitGroup
	defer wg.Wait()

	wctx, cancel := context.WithCancel(ctx)
	defer cancel()

	wg.Go(func() { l.worker(wctx) })
	l.due = l.Now()
	l.begin()

	for {
		if !l.await(ctx) {
			return
		}

		l.doubtDeletion()
		cred, ok := l.ready()
		if !ok {
			l.due = l.Now().Add(idleWait)
			continue
		}

		if a, ok := l.choose(cred); ok {
			l.checkIn(ctx, a)
		} else {
			l.awaitCertificate()
		}
	}
}

// await returns true when a check-in is due, and false when the context ended.
func (l *Loop) await(ctx context.Context) bool {
	for {
		// Read the time before calling Poll. Otherwise, if the machine slept right after Look, the next check-in would
		// start without waiting for the clock to be synchronized.
		now := l.Now()
		// Compare the clocks before every wait, in case the wall clock was set during the last check-in. A check-in takes
		// up to 30 seconds, and a machine often sets its clock soon after booting. If the clock was set back,
		// l.started is in the future, and the next check-in would wait until then.
		if c := l.Clock.Poll(); c.Matters() {
			l.Log.Info("the machine slept or its clock was set", "slept", c.Slept.Round(time.Second), "stepped", c.Stepped.Round(time.Second))
			if l.client != nil {
				l.client.Close()
			}
			if l.MutualTLS != nil {
				l.MutualTLS.close()
			}

			// The agent accepts a deletion only after two `revoked` answers a minute apart. A clock step could make
			// that minute seem to have passed, so forget the first answer.
			l.due, l.started, l.revokedAt = l.Now(), time.Time{}, time.Time{}
			l.mu.Lock()
			l.clockSet = true
			l.mu.Unlock()
			continue
		}

		if earliest := l.started.Add(l.pace.floor); !l.started.IsZero() && l.due.Before(earliest) {
			l.due = earliest
		}

		wait := l.due.Sub(now)
		if wait <= 0 {
			if wait = l.Clock.Hold(l.pace.maxClockSyncWait()); wait == 0 {
				return ctx.Err() == nil
			}
		}

		t := time.NewTimer(min(wait, wakeInterval))
		select {
		case <-ctx.Done():
			t.Stop()
			return false
		case <-l.kick:
			l.due, l.pace.kicked = now, true
		case <-l.reload:
			l.begin()
			l.pace.failures, l.revokedAt = 0, time.Time{}
			l.due = now
		case <-l.redial:
			l.open()
		case <-t.C:
		}

		t.Stop()
	}
}

// begin sets up the loop's state. Call it each time Store has read the credential files.
func (l *Loop) begin() {
	l.open()
	l.mu.Lock()
	l.stopped = l.Store.Status().Revoked
	l.mu.Unlock()
	l.askAgain = l.Now().Add(askAgainFirst)
}

// doubtDeletion lets a deleted machine resume its check-ins at l.askAgain, because the plane may have reported the
// deletion by mistake. The check-ins stop again if the plane does not answer in time.
func (l *Loop) doubtDeletion() {
	st, now := l.Store.Status(), l.Now()
	l.mu.Lock()
	defer l.mu.Unlock()

	switch {
	case !st.Revoked || now.Before(l.askAgain):
	case !l.stopped: // the plane did not answer within deletionRecheckTimeout
		l.stopped, l.askAgain = true, now.Add(deletionRecheckInterval)
	case now.Sub(st.RevokedAt) < askAgainFor:
		l.Log.Info("asking the plane again whether this machine was deleted")
		l.stopped, l.askAgain = false, now.Add(deletionRecheckTimeout)
		l.pace, l.revokedAt = newPace(), time.Time{}
	}
}

// open makes the client for the plane. The plane's URL and roots come from memory, because reading a file could
// block (R17).
func (l *Loop) open() {
	if l.client != nil {
		l.client.Close()
		l.client = nil
	}

	if r := l.MutualTLS; r != nil {
		r.close()
		r.next, r.refusals, r.unanswered = newest, 0, 0
	}

	p, gate := l.Store.Plane()
	l.gate = 0
	if gate != nil {
		l.gate = gate.Version
	}

	if p != nil {
		c, err := l.Dial(*p, gate)
		if err != nil {
			l.Log.Error("cannot use the stored plane configuration", "error", err)
		} else {
			l.client, l.home = c, p.URL
		}
	}

	l.mu.Lock()
	l.workerPlane = l.client
	if r := l.MutualTLS; r != nil {
		r.by, r.mutual, r.renew, r.certificateRefused, r.toBearer = nil, nil, false, false, false
	}
	l.mu.Unlock()
}

// ready returns the credential to present. It returns false if there is no
// credential or no plane, or if the machine was deleted.
func (l *Loop) ready() (credential.Credential, bool) {
	l.mu.Lock()
	stopped := l.stopped
	l.mu.Unlock()
	if l.client == nil || stopped {
		return credential.Credential{}, false
	}
	return l.Store.Present()
}

func (l *Loop) checkIn(ctx context.Context, a auth) {
	l.started = l.Now()
	began := time.Now()
	l.seq++
	var answer *wire.CheckAnswer

	client, err := l.clientFor(a)
	if err == nil {
		answer, err = client.CheckIn(ctx, a.cred, l.header(), l.body(a, wire.Lifecycle{State: wire.SaidRunning}))
	}
	if ctx.Err() != nil {
		return
	}

	now := l.Now()
	var wait time.Duration
	switch {
	case err == nil:
		l.revokedAt = time.Time{}
		l.mark = answer.Mark
		wait = l.pace.answered(answer, l.Store.Lab(answer.TestFloorS > 0))
		l.accepted(a, answer.Generation, now)
		l.Store.GateAccepted(l.gate)
		l.note(answer, now, time.Since(began))

		l.mu.Lock()
		l.answered, l.wantGate, l.want, l.unauthorizedCheckIn, l.deleted = a.cred, answer.Want[wire.MaterialGate], answer.Want, false, false
		l.readmission = readmission{}
		l.returned = l.returned || l.Store.Status().Revoked
		l.mu.Unlock()

		if l.Accepted != nil { // first, because the answer can change the result of DiskForgets
			l.Accepted(answer)
		}
		poke(l.work)
	case a.cert != nil:
		wait = l.refusedCertificate(a, err, now)
	default:
		wait = l.refusal(a.cred, err, now)
	}

	if err != nil && l.Failed != nil {
		l.Failed()
	}

	l.noteClock(err)
	l.countUnanswered(err)
	l.due = l.started.Add(wait)
	l.report(err, now, wait)
}

var errExpired = errors.New("the client certificate has expired; requesting another one")

func (l *Loop) header() wire.CheckHeader {
	return wire.CheckHeader{Instance: l.instance, Seq: l.seq, Mark: l.mark, Clock: l.Now()}
}

// offsetMatters is how far the clock offset must move before Skewed is called. Smaller changes are usually
// caused by slow answers.
const offsetMatters = 5 * time.Second

// minSkewInterval is the minimum time between calls to Skewed. Without it, a compromised plane could make the machine
// run its probes after every check-in.
const minSkewInterval = time.Minute

// body returns the body of a check-in, at most wire.MaxCheckBody bytes long. If the presented secret or key was
// created for a rotation request, the body echoes that request (R16). The plane ignores an echo that matches
// none of its requests.
func (l *Loop) body(a auth, lifecycle wire.Lifecycle) []byte {
	b := l.Body()
	b.Lifecycle, b.CheckURL = lifecycle, l.url
	if at := a.answers(); !at.IsZero() {
		b.Echo.Rotate = &at
	}

	if b.Readiness != nil {
		all := b.Readiness.Blockers
		kept := slices.Clone(all[:min(len(all), wire.MaxBlockers)])
		for i := range kept {
			kept[i].Detail, kept[i].Remedy = clip(kept[i].Detail), clip(kept[i].Remedy)
		}
		b.Readiness = &wire.CheckReadiness{Blockers: kept}
	}

	out, err := json.Marshal(b)
	if err != nil || len(out) > wire.MaxCheckBody { // cannot happen, because Body limits the other fields
		out, _ = json.Marshal(wire.CheckBody{Lifecycle: lifecycle})
	}

	return out
}

// clip truncates a long text and appends an ellipsis. It cuts only between words, because the plane removes network
// addresses from the text (R18) and would not recognize half an address.
func clip(s string) string {
	if len(s) <= wire.MaxBlockerText {
		return s
	}
	const mark = "…"
	return s[:strings.LastIndexByte(s[:wire.MaxBlockerText-len(mark)], ' ')+1] + mark
}

// Last sends the final check-in before agentd stops, without waiting for the minimum time between check-ins (R10,
// R11). It uses its own short deadline, because the agent's context is already cancelled. Call it only from Run
// or after Run has returned.
func (l *Loop) Last(reason string) error {
	cred, ok := l.ready()
	if !ok {
		return nil
	}

	a, ok := l.choose(cred)
	if !ok {
		return errExpired
	}

	ctx, cancel := context.WithTimeout(context.Background(), lastBudget)
	defer cancel()

	client, err := l.clientFor(a)
	if err != nil {
		return err
	}

	for {
		l.seq++
		_, err = client.CheckIn(ctx, a.cred, l.header(), l.body(a, wire.Lifecycle{State: wire.SaidStopping, Reason: &reason}))
		// The plane may rate-limit a machine that has restarted many times (R9). If so, wait and resend this
		// check-in, because no later check-in would report the stop.
		var r *plane.Refusal
		if end, _ := ctx.Deadline(); !errors.As(err, &r) || r.RetryAfter <= 0 || time.Until(end) <= r.RetryAfter {
			return err
		}
		time.Sleep(r.RetryAfter)
	}
}
