package planeclient

import (
	"context"
	"crypto/x509"
	"errors"
	"io"
	"net/http"
	"time"

	"fleet.example/fleet/core/fault"
	"fleet.example/fleet/core/protocol/wire"
	"fleet.example/fleet/core/text/printable"
)

// maxReleaseReportBytes has room for 20,000 machines that each wait for ten releases, in bytes.
const maxReleaseReportBytes = 128 << 20

// Releases returns what the plane knows of releases. It fails if the clock of this computer is wrong, because
// the time orders versions.
func (c *Client) Releases(ctx context.Context) (Unverified[wire.ReleaseReport], error) {
	var report wire.ReleaseReport
	ctx, cancel := context.WithTimeout(ctx, requestTimeout)
	defer cancel()

	resp, err := c.sendWithRelogin(ctx, "GET", wire.PathReleases, nil)
	if err == nil {
		clockErr := checkClockSkew(resp.Header, time.Now())
		err = c.decode(ctx, resp, maxReleaseReportBytes, &report) // also with a wrong clock, because it closes the response
		if clockErr != nil {
			err = clockErr
		}
	}
	if err != nil {
		return Unverified[wire.ReleaseReport]{}, err
	}

	for _, m := range report.Machines {
		for i := range m.Orders {
			clearLocalFields(&m.Orders[i])
		}
		for i := range m.RepeatInstallOrders {
			clearLocalFields(&m.RepeatInstallOrders[i])
		}
	}

	return Unverified[wire.ReleaseReport]{report}, nil
}

// maxClockSkew is so small that a version from the fastest clock is not too far ahead for the slowest one.
const maxClockSkew = wire.MaxOrderClockAhead / 2

// checkClockSkew compares the time with that of a response.
func checkClockSkew(h http.Header, now time.Time) error {
	planes, err := http.ParseTime(h.Get("Date"))
	if err != nil || now.Sub(planes).Abs() <= maxClockSkew {
		return nil
	}
	return fault.New(fault.Refused, CodeClockWrong, "the local clock and the plane's clock disagree: it is %s here, but %s on the plane",
		printable.LocalTime(now), printable.LocalTime(planes)).WithHint("correct whichever clock is wrong")
}

// CodeClockWrong means that the clocks of this computer and the plane differ by more than maxClockSkew.
const CodeClockWrong = "clock_wrong"

// DetectClockSkew returns an error if the plane's time or the dates of its certificate contradict this computer's clock. It
// needs no login, and returns nil if the plane does not answer.
func (c *Client) DetectClockSkew(ctx context.Context) error {
	const timeout = 3 * time.Second
	ctx, cancel := context.WithTimeout(ctx, timeout)
	defer cancel()

	resp, err := c.sendWithRelogin(ctx, "GET", wire.PathVersion, nil)
	if invalid, is := errors.AsType[x509.CertificateInvalidError](err); is && invalid.Reason == x509.Expired {
		return err
	}
	if err != nil {
		return nil
	}
	defer resp.Body.Close()

	io.CopyN(io.Discard, resp.Body, maxErrorBodyBytes) // see drainBody
	return checkClockSkew(resp.Header, time.Now())
}
