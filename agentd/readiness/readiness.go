// Package readiness collects the reasons why the machine cannot accept work. It
// runs agentd-probes every few minutes, adds the blockers that agentd itself
// detects, and keeps them in memory. The check-in loop therefore never waits for a
// probe (R17).
//
// Until the probes have run once, the readiness is unknown, which is not the same as "no blockers" (R15). If a
// probe fails, its last result is kept. If agentd-probes fails, all last results are kept. The blocker probe_failed
// shows the failure, and the findings of the other probes count. A vendor's blocking findings are also stored on
// disk, so they outlast a restart until that probe succeeds or is removed.
package readiness

import (
	"bytes"
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"maps"
	"math/rand/v2"
	"os"
	"os/exec"
	"slices"
	"sort"
	"strings"
	"sync"
	"time"
	"unicode"

	"github.com/hashicorp/go-hclog"

	"fleet.example/fleet/agentd/oom"
	"fleet.example/fleet/core/protocol/wire"
	"fleet.example/fleet/core/system/backoff"
)

const (
	// ProbeInterval is the time between two runs of the probes.
	ProbeInterval = 5 * time.Minute
	// firstRetryDelay is the delay before the next run once a probe has found a blocker. The delay doubles after
	// each run until it reaches the normal interval, ProbeInterval.
	firstRetryDelay = 15 * time.Second
	// numbersUpdateInterval limits how often a blocker is updated when only a number in its text, such as the free bytes,
	// has changed. The limit applies to scheduled probe runs. Without it, an idle machine with a warning would
	// send a different check-in body after every run.
	numbersUpdateInterval = 30 * time.Minute
	probeRunTimeout       = time.Minute
	maxOutput             = 1 << 20
	// maxProbeLog limits what one run of the probes adds to the agent's log, in bytes.
	maxProbeLog = 16 << 10
)

// Keeper holds the current blockers.
type Keeper struct {
	ProbesProgram string // the path of agentd-probes
	DataDir       string
	Env           []string
	// DetectAgentBlockers returns the blockers that agentd itself detects. It may access the disk.
	DetectAgentBlockers func() []wire.Blocker
	// WriteFacts writes the probes' input file. It is called before each probe run.
	WriteFacts func()
	// OnBlockerChange is called when a blocker appears, disappears or changes its severity.
	OnBlockerChange func()
	Log             hclog.Logger

	runNowRequests       chan chan struct{}
	runRequested         chan struct{}
	agentBlockersMu      sync.Mutex
	findingsReplacedAt   time.Time                 // when blockersByProbe was last replaced; used only by Run's goroutine
	userRequestedRun     bool                      // a caller of ProbeNow waits for this run; likewise
	lastLoggedStderr     string                    // the last output that logStderrIfNew logged, without its numbers; likewise
	storedVendorBlockers map[string][]wire.Blocker // the content of storedFile; likewise

	mu                    sync.Mutex
	hasProbed             bool // the probes have run at least once, with or without success
	notifiedSinceFirstRun bool // OnBlockerChange has been called since the probes first ran
	blockersByProbe       map[string][]wire.Blocker
	agentBlockers         []wire.Blocker
	agentBlockerCodes     []string // every blocker code that DetectAgentBlockers has returned; used only until the probes have run
	failures              probeFailures
	mergedBlockers        []wire.Blocker
}

// Init must be called before any other method.
func (k *Keeper) Init() {
	k.runNowRequests, k.runRequested = make(chan chan struct{}), make(chan struct{}, 1)
	k.blockersByProbe = map[string][]wire.Blocker{}
	k.storedVendorBlockers = readStoredBlockers(k.DataDir)
}

// Run runs the probes at once, then regularly and on request, until the context
// ends.
func (k *Keeper) Run(ctx context.Context) { k.probeLoop(ctx, k.probe) }

func (k *Keeper) probeLoop(ctx context.Context, probe func(context.Context)) {
	retries := backoff.Delays{First: firstRetryDelay, Limit: ProbeInterval}
	var done chan struct{}
	for {
		k.userRequestedRun = done != nil
		probe(ctx)
		if ctx.Err() != nil {
			return
		}

		if done != nil {
			close(done)
			done = nil
		}

		wait := ProbeInterval
		if k.probesBlockOrFail() {
			wait = retries.Next()
		} else {
			retries.Reset()
		}

		select {
		case <-ctx.Done():
			return
		case <-time.After(wait + rand.N(wait/10)): // add jitter, so that machines do not all probe at once
			continue
		case <-k.runRequested:
		case done = <-k.runNowRequests:
			retries.Reset() // a requested run suggests that someone is fixing the problem, so retry soon
		}

		k.findingsReplacedAt = time.Time{}
	}
}

// probesBlockOrFail reports whether a probe has found a blocking problem or has failed. It ignores the
// blockers that agentd itself detects, because they clear without a probe run.
func (k *Keeper) probesBlockOrFail() bool {
	k.mu.Lock()
	defer k.mu.Unlock()
	for _, found := range k.blockersByProbe {
		if slices.ContainsFunc(found, wire.Blocker.Blocks) {
			return true
		}
	}
	return !k.hasProbed || k.failures.consecutiveFailedRuns > 0
}

// sameButForNumbers reports whether two blockers differ at most in the numbers in their Detail texts.
func sameButForNumbers(a, b wire.Blocker) bool {
	return a.Code == b.Code && a.Severity == b.Severity && a.Remedy == b.Remedy &&
		slices.Equal(strings.FieldsFunc(a.Detail, unicode.IsDigit), strings.FieldsFunc(b.Detail, unicode.IsDigit))
}

func sameFindingsIgnoringNumbers(a, b map[string][]wire.Blocker) bool {
	return maps.EqualFunc(a, b, func(x, y []wire.Blocker) bool { return slices.EqualFunc(x, y, sameButForNumbers) })
}

// ProbeNow runs the probes, and waits until they have finished or the context ends.
func (k *Keeper) ProbeNow(ctx context.Context) error {
	done := make(chan struct{})
	select {
	case k.runNowRequests <- done:
	case <-ctx.Done():
		return ctx.Err()
	}

	select {
	case <-done:
		return nil
	case <-ctx.Done():
		return ctx.Err()
	}
}

// ProbeSoon makes the probes run again, because their result has probably changed. It does not wait.
func (k *Keeper) ProbeSoon() {
	select {
	case k.runRequested <- struct{}{}:
	default:
	}
}

func (k *Keeper) probe(ctx context.Context) {
	k.WriteFacts()
	doc, err := k.execProbes(ctx)
	if ctx.Err() != nil {
		return
	}

	k.refreshAgentBlockers()
	k.mu.Lock()
	failed := map[string]string{}

	unknown := false // a probe has failed that has never returned a result
	if err != nil {
		failed[allProbes] = err.Error()
		unknown = len(k.blockersByProbe) == 0 || k.failures.lacksEarlierResult
		if !k.hasProbed {
			maps.Copy(k.blockersByProbe, k.storedVendorBlockers)
		}
	} else {
		found := map[string][]wire.Blocker{}
		for _, p := range doc.Probes {
			if p.OK {
				found[p.Name] = p.Findings
				continue
			}

			failed[p.Name] = p.Error
			if last, ok := k.blockersByProbe[p.Name]; ok {
				found[p.Name] = last
			} else if last, ok := k.storedVendorBlockers[p.Name]; ok && !k.hasProbed {
				found[p.Name] = last
			} else {
				unknown = true
			}
		}

		if time.Since(k.findingsReplacedAt) >= numbersUpdateInterval || !sameFindingsIgnoringNumbers(found, k.blockersByProbe) {
			k.blockersByProbe, k.findingsReplacedAt = found, time.Now()
		}
	}

	k.failures.recordRun(k.Log, failed, unknown)
	k.failures.userRequestedRun = k.userRequestedRun
	k.hasProbed = true
	holding := vendorBlockers(k.blockersByProbe)
	k.mu.Unlock()

	k.mergeAndNotify()
	k.storeVendorBlockers(holding)
}

// RecheckAgentBlockers updates the blockers that agentd itself detects. It does not run the
// probes.
func (k *Keeper) RecheckAgentBlockers() {
	k.refreshAgentBlockers()
	k.mergeAndNotify()
}

// refreshAgentBlockers refreshes the blockers that agentd itself detects. It holds a lock while calling
// k.DetectAgentBlockers, so that an older result never replaces a newer one.
func (k *Keeper) refreshAgentBlockers() {
	k.agentBlockersMu.Lock()
	defer k.agentBlockersMu.Unlock()
	own := k.DetectAgentBlockers()
	k.mu.Lock()
	defer k.mu.Unlock()
	k.agentBlockers = own
	for _, b := range own {
		if !k.hasProbed && !slices.Contains(k.agentBlockerCodes, b.Code) {
			k.agentBlockerCodes = append(k.agentBlockerCodes, b.Code)
		}
	}
}

// mergeAndNotify merges agentd's own blockers with those from the probes. Existing blockers keep their `Since` timestamps. It
// calls k.OnBlockerChange if the codes or severities have changed, and also after the first run of the probes.
func (k *Keeper) mergeAndNotify() {
	k.mu.Lock()
	since := map[string]*wire.Time{}
	for _, b := range k.mergedBlockers {
		since[b.DedupKey()] = b.Since
	}

	now := &wire.Time{Time: time.Now()}
	blockers := append([]wire.Blocker{}, k.agentBlockers...)
	blockers = append(blockers, k.failures.blockers()...)
	for _, found := range k.blockersByProbe {
		for _, b := range found {
			// If agentd and a probe report the same code, prefer agentd's blocker, which is more recent.
			if !slices.ContainsFunc(k.agentBlockers, func(own wire.Blocker) bool { return own.Code == b.Code }) {
				blockers = append(blockers, b)
			}
		}
	}

	for i := range blockers {
		b := &blockers[i]
		b.Severity = cmp.Or(b.Severity, wire.SeverityBlock)
		b.Since = cmp.Or(since[b.DedupKey()], now)
	}

	sort.SliceStable(blockers, func(i, j int) bool { return blockers[i].Code < blockers[j].Code })
	same := len(blockers) == len(k.mergedBlockers)
	for i := 0; same && i < len(blockers); i++ {
		// The texts can contain numbers that change all the time, so they are not compared.
		same = blockers[i].Code == k.mergedBlockers[i].Code && blockers[i].Severity == k.mergedBlockers[i].Severity
	}

	first := k.hasProbed && !k.notifiedSinceFirstRun // going from "unknown" to "no blockers" is also a change
	k.notifiedSinceFirstRun = k.hasProbed
	k.mergedBlockers = blockers
	k.mu.Unlock()

	if !same || first {
		k.OnBlockerChange()
	}
}

// CheckInReport returns the blockers to report in a check-in. Once the probes have run, r is complete and `own` is nil.
// Until then the report is partial: r has only the blockers that agentd itself detects (nil if there are none),
// and `own` lists every blocker code that agentd has raised since it started. The plane then updates only the
// listed codes. See wire.CheckBody.
func (k *Keeper) CheckInReport() (r *wire.CheckReadiness, own []string) {
	k.mu.Lock()
	defer k.mu.Unlock()

	if !k.hasProbed {
		own = slices.Clone(k.agentBlockerCodes)
		if len(k.agentBlockers) == 0 {
			return nil, own
		}
	}

	r = &wire.CheckReadiness{Blockers: append([]wire.Blocker{}, k.mergedBlockers...)}
	for i := range r.Blockers {
		r.Blockers[i].Since = nil // the plane keeps its own record of when a blocker appeared
	}

	return r, own
}

// Blockers returns the current blockers, and whether the probes have run.
func (k *Keeper) Blockers() ([]wire.Blocker, bool) {
	k.mu.Lock()
	defer k.mu.Unlock()
	return append([]wire.Blocker{}, k.mergedBlockers...), k.hasProbed
}

// execProbes runs agentd-probes and parses its output.
func (k *Keeper) execProbes(ctx context.Context) (*wire.ProbeResults, error) {
	if _, err := os.Stat(k.ProbesProgram); err != nil {
		return nil, errors.New("agentd-probes is missing")
	}

	ctx, cancel := context.WithTimeout(ctx, probeRunTimeout)
	defer cancel()

	cmd := exec.CommandContext(ctx, k.ProbesProgram, "--data", k.DataDir, "--json")
	cmd.Env = k.Env
	cmd.Dir = "/"
	cmd.Cancel = func() error { return cmd.Process.Signal(os.Interrupt) }
	cmd.WaitDelay = 5 * time.Second
	out, errOut := &limitedBuffer{max: maxOutput}, &limitedBuffer{max: maxProbeLog}
	cmd.Stdout, cmd.Stderr = out, errOut
	err := oom.RunUnprotected(cmd)
	k.logStderrIfNew(errOut.Bytes())

	switch {
	case ctx.Err() != nil:
		return nil, fmt.Errorf("agentd-probes took longer than %v", probeRunTimeout)
	case out.overflowed:
		return nil, fmt.Errorf("agentd-probes printed more than %d bytes", maxOutput)
	case err != nil:
		return nil, fmt.Errorf("agentd-probes: %w: %s", err, lastLine(errOut.Bytes()))
	}

	return parseFindings(out.Bytes())
}

// isHexOrDecimal matches the times, addresses and IDs in which the output of two runs differs.
func isHexOrDecimal(r rune) bool { return unicode.Is(unicode.ASCII_Hex_Digit, r) }

// logStderrIfNew copies the probes' log lines and panic stacks to the agent's log. A failing probe is retried every few
// seconds, so output that only repeats the previous run is left out.
func (k *Keeper) logStderrIfNew(output []byte) {
	shape := strings.Join(strings.FieldsFunc(string(output), isHexOrDecimal), "")
	if shape == k.lastLoggedStderr {
		return
	}
	k.lastLoggedStderr = shape
	for line := range strings.Lines(string(output)) {
		k.Log.Info(strings.TrimSpace(line))
	}
}

func parseFindings(b []byte) (*wire.ProbeResults, error) {
	var doc wire.ProbeResults
	if err := json.Unmarshal(b, &doc); err != nil || doc.Schema != wire.SchemaFindings {
		return nil, errors.New("the output of agentd-probes is not a " + wire.SchemaFindings + " document")
	}

	for i := range doc.Probes {
		kept := doc.Probes[i].Findings[:0]
		for _, f := range doc.Probes[i].Findings {
			if wire.CheckName(f.Code) == nil {
				kept = append(kept, f)
			}
		}
		doc.Probes[i].Findings = kept
	}

	return &doc, nil
}

func lastLine(b []byte) []byte {
	b = bytes.TrimSpace(b)
	return b[bytes.LastIndexByte(b, '\n')+1:]
}

// limitedBuffer keeps up to max bytes and records whether there were more. It does
// not embed the buffer, because the buffer's ReadFrom would ignore the limit.
type limitedBuffer struct {
	buf        bytes.Buffer
	max        int
	overflowed bool
}

func (b *limitedBuffer) Bytes() []byte { return b.buf.Bytes() }

func (b *limitedBuffer) Write(p []byte) (int, error) {
	if remaining := b.max - b.buf.Len(); len(p) > remaining {
		b.overflowed = true
		b.buf.Write(p[:max(remaining, 0)])
		return len(p), nil
	}
	return b.buf.Write(p)
}
