package batch

import (
	"cmp"
	"fmt"
	"maps"
	"slices"
	"time"

	"fleet.example/fleet/core/fault"
	"fleet.example/fleet/core/fault/remedy"
	"fleet.example/fleet/core/protocol/releasestate"
	"fleet.example/fleet/core/protocol/wire"
	"fleet.example/fleet/core/text/phrase"
	"fleet.example/fleet/core/workstation/batch/orderspec"
)

// An order's window comes from --window, or else, for releases and reboots, from the machine's signed fleet.window
// label. If the window is invalid, the agent does not support it, or the order would expire before it opens, fleet
// reports an error for that machine rather than ignoring the window.

// CodeWindowUnusable is the code of the error for a window that is not valid, or opens too late.
const CodeWindowUnusable = "window_unusable"

// MachineWindow is a window in the time zone of one machine.
type MachineWindow struct {
	Window    wire.DailyWindow
	UTCOffset string // the machine's wire.FactUTCOffset, or ""
}

// NextOpening returns the earliest time, at or after "start", when the window is open. It returns false if the machine
// has not reported its UTC offset.
func (w MachineWindow) NextOpening(start time.Time) (_ time.Time, known bool) {
	sample, err := time.Parse(wire.UTCOffsetLayout, w.UTCOffset)
	if err != nil {
		return time.Time{}, false
	}
	_, seconds := sample.Zone()
	return start.Add(w.Window.OpensIn(start.In(time.FixedZone("", seconds)))), true
}

// DescribeNextOpening formats the window and its next opening, in the user's local time. notBefore can be zero.
func (w MachineWindow) DescribeNextOpening(notBefore time.Time) string {
	now := time.Now()
	opens, known := w.NextOpening(laterOf(now, notBefore))
	switch {
	case !known:
		return fmt.Sprintf("%s (time zone not reported)", w.Window)
	case opens.Equal(now):
		return fmt.Sprintf("%s (UTC%s), open now", w.Window, w.UTCOffset)
	}
	return fmt.Sprintf("%s (UTC%s), opens %s", w.Window, w.UTCOffset, opens.Local().Format("Mon 2006-01-02 15:04 MST"))
}

func laterOf(x, y time.Time) time.Time {
	if x.After(y) {
		return x
	}
	return y
}

// The offsets of all time zones lie between these two.
const minUTCOffset, maxUTCOffset = -12 * time.Hour, 14 * time.Hour

// mayOpenBetween reports whether the window could be open at some point between two times. If the machine's UTC offset
// is unknown, it reports whether that is so in any time zone.
func (w MachineWindow) mayOpenBetween(start, end time.Time) bool {
	if opens, known := w.NextOpening(start); known {
		return opens.Before(end)
	}
	return w.Window.OpensIn(start.UTC().Add(minUTCOffset)) < end.Sub(start)+maxUTCOffset-minUTCOffset
}

// signedLabels returns the labels that the team has signed for a machine.
func (c *Client) signedLabels(machine string) (map[string]string, error) {
	if labels, assumed := c.PreviewLabelsByMachine[machine]; assumed {
		return labels, nil
	}
	entry, err := c.Plane.TeamEntries().Get(machine)
	return entry.Labels, err
}

// windowLabelApplies reports whether a machine's fleet.window label is relevant to this job. Outside releases, it is
// relevant only to a reboot that is not a repair. For a release, the planner has already decided per machine.
func (j *Job) windowLabelApplies(machine string) bool {
	w := &j.Work
	if w.Release != nil {
		return j.UsesLabelWindowByMachine[machine]
	}
	return w.Phases != nil && w.Phases.Reboot && !w.IsRepair
}

// overridesLabelWindow reports whether the job's window overrides the machines' fleet.window labels. It does if the window
// comes from --window, or from the batch that the job retries. It is always false for a release, where Job.UsesLabelWindowByMachine
// decides.
func (j *Job) overridesLabelWindow() bool {
	hasOwnWindow := j.WindowChosen || !j.Work.Window.IsZero()
	return j.Work.Release == nil && hasOwnWindow
}

// applyWindowLabels reads each machine's fleet.window label where it applies. It leaves out a machine whose label is
// invalid.
func (p *Plan) applyWindowLabels() error {
	for _, po := range p.Pending {
		if po.SkipErr != nil || !po.job.windowLabelApplies(po.ID) {
			continue
		}

		labels, err := p.client.signedLabels(po.ID)
		if err != nil {
			return err
		}

		if po.job.overridesLabelWindow() {
			po.overridesLabelWindow = releasestate.WindowDiffersFromLabel(labels, po.job.Work.Window)
			continue
		}

		if po.labelWindow, err = releasestate.WindowFromLabels(labels); err != nil {
			po.SkipErr = fault.New(fault.Refused, CodeWindowUnusable, "no order was created because the machine has an invalid %s", err).
				WithSteps(remedy.Fix("", "label", po.DisplayName(), releasestate.WindowLabel+"=WINDOW").WithPlaceholder())
		}
	}

	return nil
}

// workWithLabelWindow returns the job's Work, with the window from this machine's label if it has one.
func (po *PendingOrder) workWithLabelWindow() orderspec.Work {
	work := po.job.Work
	work.Window = cmp.Or(po.labelWindow, work.Window)
	return work
}

// Window returns the window of the machine's order.
func (po *PendingOrder) Window() MachineWindow {
	return MachineWindow{po.workWithLabelWindow().Window, po.agent.UTCOffset}
}

// bucketURLLifetime is how long S3 accepts a signed URL.
const bucketURLLifetime = 7 * 24 * time.Hour

// failExpiringBeforeWindow sets the error of each order that would expire before its window opens.
func (p *Plan) failExpiringBeforeWindow(now time.Time) {
	for _, po := range withoutError(p.Pending) {
		if po.Window().Window.IsZero() {
			continue
		}
		expires := buildOrder(po, p.request.RetryRound, now).ExpiresAt.Time
		po.Err = po.checkWindowOpensBefore(expires, now, "use a later --expires")
		if po.Err != nil || !po.job.Work.SendsOrFetchesFiles() {
			continue
		}
		if _, builtIn := p.client.Depot.BuiltIn(); !builtIn {
			po.Err = po.checkWindowOpensBefore(maxExpiryForURLs(now.Add(bucketURLLifetime), now), now, submitLaterAdvice)
		}
	}
}

const submitLaterAdvice = "an order with files expires when its bucket URLs do, so run the command again closer to the window"

func (po *PendingOrder) checkWindowOpensBefore(expires, now time.Time, advice string) error {
	w, notBefore := po.Window(), po.job.Work.NotBefore
	if w.Window.IsZero() || w.mayOpenBetween(laterOf(now, notBefore), expires) {
		return nil
	}
	return fault.New(fault.Refused, CodeWindowUnusable, "no order was created because it would expire at %s, before its window %s",
		expires.Local().Format(time.DateTime), w.DescribeNextOpening(notBefore)).
		WithSteps(remedy.Fix(advice), remedy.Fix("or start immediately with --window any"))
}

// MachinesWithWindowOverride returns the names of the machines that may reboot outside their fleet.window label, because the job
// has its own window.
func (p *Plan) MachinesWithWindowOverride() (names []string) {
	for _, po := range withoutError(p.Pending) {
		if po.overridesLabelWindow {
			names = append(names, po.DisplayName())
		}
	}
	return names
}

// printLabelWindows tells the user which machines will wait for their fleet.window label before rebooting. It skips
// releases, whose plan already shows that.
func (p *Plan) printLabelWindows() {
	names := map[string][]string{}
	for _, po := range withoutError(p.Pending) {
		if !po.labelWindow.IsZero() && po.job.Work.Release == nil {
			words := po.Window().DescribeNextOpening(po.job.Work.NotBefore)
			names[words] = append(names[words], po.DisplayName())
		}
	}
	for _, words := range slices.Sorted(maps.Keys(names)) {
		p.client.Progress.Notef("fleet: %s: %s is %s; --window any overrides it", phrase.JoinNamesTruncated(names[words]), releasestate.WindowLabel, words)
	}
}
