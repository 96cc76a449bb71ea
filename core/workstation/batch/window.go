package batch

import (
	"fmt"
	"strings"
	"time"

	"fleet.example/fleet/core/fault"
	"fleet.example/fleet/core/protocol/wire"
	"fleet.example/fleet/core/text/span"
)

// UsualExpiry is how long an order waits for its machine without --expires.
const UsualExpiry = 7 * 24 * time.Hour

// Window says when an order may start, as the person has typed it. A text is a duration from now or a time, and counts only
// if it is set.
type Window struct {
	NotBefore, Expires       string
	NotBeforeSet, ExpiresSet bool
}

// Apply stores the window in w. For a retry, w has the window of the earlier round, and the flags override it.
func (o *Window) Apply(w *Work, now time.Time) error {
	var err error
	if o.NotBeforeSet {
		if w.NotBefore, _, err = parseTime(o.NotBefore, now); err != nil {
			return fault.Usagef("--not-before: %s", err)
		}
		if err := o.checkPassed(w.NotBefore, now); err != nil {
			return err
		}
	}
	if !w.NotBefore.After(now) {
		w.NotBefore = time.Time{}
	}
	if err := o.applyExpiry(w, now); err != nil {
		return err
	}
	end := w.Until
	if end.IsZero() {
		end = now.Add(w.Life)
	}
	if !w.NotBefore.Before(end) {
		return fault.Usagef("the order would expire at %s, before it may start at %s", end.Format(time.DateTime), w.NotBefore.Format(time.DateTime)).
			WithHint("--expires counts from now, like --not-before, and is at most %dd", maxOrderDays)
	}
	return nil
}

// justPassed is how long ago --not-before may be without a window. It allows for a script that passes the present time.
const justPassed = 5 * time.Minute

// checkPassed refuses a start that has passed, because a wrong date would run at once what was meant for the night. If
// --expires names a time too, the two describe a window that is open.
func (o *Window) checkPassed(start, now time.Time) error {
	_, relative, err := parseTime(o.Expires, now)
	if now.Sub(start) <= justPassed || err == nil && !relative {
		return nil
	}
	return fault.Usagef("--not-before: %s has passed; it is %s", start.In(now.Location()).Format(time.DateTime), now.Format(time.DateTime)).
		WithHint("to start now, omit --not-before")
}

const maxOrderDays = int(wire.MaxOrderLife / (24 * time.Hour))

func (o *Window) applyExpiry(w *Work, now time.Time) error {
	if !o.ExpiresSet {
		if !w.Until.IsZero() && !w.Until.After(now) {
			return fault.Usagef("the window of the batch closed at %s", w.Until.Local().Format(time.DateTime)).
				WithHint("choose a new one with --expires and, if you like, --not-before")
		}
		if w.Life == 0 || o.NotBeforeSet {
			w.Life = min(max(w.NotBefore.Sub(now), 0)+UsualExpiry, wire.MaxOrderLife)
		}
		return nil
	}
	end, relative, err := parseTime(o.Expires, now)
	if err != nil {
		return fault.Usagef("--expires: %s", err)
	}
	w.Life = end.Sub(now)
	if w.Life <= 0 || w.Life > wire.MaxOrderLife {
		return fault.Usagef("--expires must be more than 0 and at most %dd from now", maxOrderDays)
	}
	w.Until = end
	if relative && !o.NotBeforeSet {
		w.Until = time.Time{} // no window, so a retry gets the same time again
	}
	return nil
}

// timeLayouts are the forms of a time. Those without a zone are in the zone of this computer.
var timeLayouts = []string{
	time.RFC3339, "2006-01-02T15:04Z07:00",
	"2006-01-02 15:04:05", "2006-01-02T15:04:05", "2006-01-02 15:04", "2006-01-02T15:04", time.DateOnly,
}

// parseTime reads a duration from now, a time in the format of RFC 3339, or a local date with an optional time.
func parseTime(text string, now time.Time) (t time.Time, relative bool, err error) {
	if d, err := span.Parse(text); err == nil {
		return now.Add(d), true, nil
	}
	for _, layout := range timeLayouts {
		if t, err := time.ParseInLocation(layout, text, now.Location()); err == nil {
			return t, false, checkLocal(t, layout, text)
		}
	}
	return t, false, fmt.Errorf("%q is neither a duration such as 90s, 12h or 30d, nor a time such as '2027-01-31 22:00' or 2027-01-31T22:00:00Z", text)
}

// checkLocal refuses a local time that a change of the clocks skips or repeats. Package time would choose a moment
// without saying so.
func checkLocal(t time.Time, layout, text string) error {
	if strings.HasSuffix(layout, "Z07:00") {
		return nil
	}
	typed, _ := time.Parse(layout, text) // the caller has parsed it
	showsTyped := func(at time.Time) bool { return at.Format(time.DateTime) == typed.Format(time.DateTime) }
	moments := 0
	for shift := -2 * time.Hour; shift <= 2*time.Hour; shift += 30 * time.Minute {
		if showsTyped(t.Add(shift)) {
			moments++
		}
	}
	if moments == 1 {
		return nil
	}
	return fmt.Errorf("the clocks skip or repeat %q in this time zone; add the offset, as in %s", text, t.Format(time.RFC3339))
}
