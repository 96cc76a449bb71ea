package orderspec

import (
	"errors"
	"fmt"
	"time"

	"fleet.example/fleet/core/fault"
	"fleet.example/fleet/core/fault/remedy"
	"fleet.example/fleet/core/protocol/wire"
	"fleet.example/fleet/core/text/parseduration"
	"fleet.example/fleet/core/text/parsetime"
)

// DefaultExpiry is how long an order waits for its machine without --expires.
const DefaultExpiry = 7 * 24 * time.Hour

// TimingFlags holds the unparsed flags --not-before, --expires and --window, which say when an order may start. NotBefore
// and Expires are each a time or a duration from now. Each value is used only if its Set field is true.
type TimingFlags struct {
	NotBefore, Expires       string
	NotBeforeSet, ExpiresSet bool
	// DailyWindow is the text of a wire.DailyWindow, or "any".
	DailyWindow    string
	DailyWindowSet bool
}

// ParseInto parses the flags and stores the result in w. In a retry, w starts with the previous round's times, and only the
// flags that are set override them.
func (f *TimingFlags) ParseInto(w *Work, now time.Time) error {
	err := f.ParseDailyWindowInto(w)
	if err != nil {
		return err
	}

	if f.NotBeforeSet {
		if w.NotBefore, _, err = parseTime(f.NotBefore, now); err != nil {
			return fault.Usagef("--not-before: %s", err)
		}
		if err := f.checkNotInPast(w.NotBefore, now); err != nil {
			return err
		}
	}

	if !w.NotBefore.After(now) {
		w.NotBefore = time.Time{}
	}
	if err := f.applyExpiry(w, now); err != nil {
		return err
	}

	end := w.ValidUntil
	if end.IsZero() {
		end = now.Add(w.Lifetime)
	}
	if !w.NotBefore.Before(end) {
		return fault.Usagef("the order would expire at %s, before its start time of %s", end.Format(time.DateTime), w.NotBefore.Format(time.DateTime)).
			WithSteps(remedy.Fix(fmt.Sprintf("--expires is measured from now, like --not-before, and can be at most %dd", maxOrderDays)))
	}

	return nil
}

// ParseDailyWindowInto is ParseInto for --window alone.
func (f *TimingFlags) ParseDailyWindowInto(w *Work) (err error) {
	switch {
	case !f.DailyWindowSet:
	case f.DailyWindow == "any":
		w.Window = ""
	default:
		if w.Window, err = wire.ParseDailyWindow(f.DailyWindow); err != nil {
			return fault.Usagef("--window %q: %s", f.DailyWindow, err)
		}
	}
	return nil
}

// notBeforeTolerance is how far in the past --not-before may be, so that a script can pass the current time.
const notBeforeTolerance = 5 * time.Minute

// checkNotInPast rejects a --not-before in the past, because a mistyped date would immediately run something that was
// meant for tonight. It allows one if --expires is an absolute time too, since the two then describe a maintenance
// period that has already begun.
func (f *TimingFlags) checkNotInPast(start, now time.Time) error {
	_, relative, err := parseTime(f.Expires, now)
	hasAbsoluteExpiry := err == nil && !relative
	if now.Sub(start) <= notBeforeTolerance || hasAbsoluteExpiry {
		return nil
	}
	return fault.Usagef("--not-before: %s is in the past; it is now %s", start.In(now.Location()).Format(time.DateTime), now.Format(time.DateTime)).
		WithSteps(remedy.Fix("to start now, omit --not-before"))
}

const maxOrderDays = int(wire.MaxOrderLifetime / (24 * time.Hour))

func (f *TimingFlags) applyExpiry(w *Work, now time.Time) error {
	if !f.ExpiresSet {
		if !w.ValidUntil.IsZero() && !w.ValidUntil.After(now) {
			return fault.Usagef("the batch's window closed at %s", w.ValidUntil.Local().Format(time.DateTime)).
				WithSteps(remedy.Fix("to open a new window, repeat the command with --expires 1d and optionally --not-before"))
		}
		if w.Lifetime == 0 || f.NotBeforeSet {
			w.Lifetime = min(max(w.NotBefore.Sub(now), 0)+DefaultExpiry, wire.MaxOrderLifetime)
		}
		return nil
	}

	end, relative, err := parseTime(f.Expires, now)
	if err != nil {
		return fault.Usagef("--expires: %s", err)
	}

	w.Lifetime = end.Sub(now)
	if w.Lifetime <= 0 || w.Lifetime > wire.MaxOrderLifetime {
		return fault.Usagef("--expires must be in the future, and at most %dd from now", maxOrderDays)
	}

	w.ValidUntil = end
	if relative && !f.NotBeforeSet {
		w.ValidUntil = time.Time{} // store only the duration, so that a retry gets the same lifetime again
	}

	return nil
}

// parseTime reads a duration from now, a time in the format of RFC 3339, or a local date with an optional time.
func parseTime(text string, now time.Time) (t time.Time, relative bool, err error) {
	if d, err := parseduration.Parse(text); err == nil {
		return now.Add(d), true, nil
	}
	t, err = parsetime.ParseUnambiguous(text, now.Location())
	if !errors.Is(err, parsetime.ErrFormat) {
		return t, false, err
	}
	return t, false, fmt.Errorf("%q is neither a duration such as 90s, 12h or 30d, nor a time such as '2027-01-31 22:00' or 2027-01-31T22:00:00Z", text)
}
