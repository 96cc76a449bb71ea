package planeclient

import (
	"cmp"
	"context"
	"net/http"
	"time"

	"fleet.example/fleet/core/fault"
	"fleet.example/fleet/core/fault/tooold"
	"fleet.example/fleet/core/protocol/wire"
)

// maxReleaseReport has room for 20,000 machines that each wait for ten releases, in bytes.
const maxReleaseReport = 128 << 20

// Releases returns what the plane knows of releases. It fails if the clock of this computer is wrong, because
// the time orders versions.
func (c *Client) Releases(ctx context.Context) (Unverified[wire.ReleaseReport], error) {
	var report wire.ReleaseReport
	ctx, cancel := context.WithTimeout(ctx, requestFor)
	defer cancel()
	resp, err := c.open(ctx, "GET", wire.PathReleases, nil)
	if err == nil {
		clockErr := checkClock(resp.Header, time.Now())
		err = c.decode(ctx, resp, maxReleaseReport, &report) // also with a wrong clock, because it closes the response
		err = cmp.Or(clockErr, err)
	}
	if err != nil && fault.Of(err).Code == wire.CodeNotFound {
		err = tooold.Plane("for releases")
	}
	if err != nil {
		return Unverified[wire.ReleaseReport]{}, err
	}
	for _, m := range report.Machines {
		for i := range m.Orders {
			clearLocalFields(&m.Orders[i])
		}
		for i := range m.Repeats {
			clearLocalFields(&m.Repeats[i])
		}
	}
	return Unverified[wire.ReleaseReport]{report}, nil
}

// maxClockError is so small that a version from the fastest clock is not too far ahead for the slowest one.
const maxClockError = wire.MaxOrderAhead / 2

// checkClock compares the time with that of a response.
func checkClock(h http.Header, now time.Time) error {
	planes, err := http.ParseTime(h.Get("Date"))
	if err != nil || now.Sub(planes).Abs() <= maxClockError {
		return nil
	}
	return fault.New(fault.Refused, "clock_wrong", "releases need the right time, but it is %s on this computer and %s at the plane",
		now.UTC().Format(time.DateTime+" MST"), planes.UTC().Format(time.DateTime+" MST")).WithHint("set the clock that is wrong")
}
