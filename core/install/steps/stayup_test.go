package steps

import (
	"context"
	"errors"
	"testing"
	"testing/synctest"
	"time"

	"fleet.example/fleet/core/fault"
	"fleet.example/fleet/core/protocol/wire"
)

func TestVersionMustStayUpForWholePeriod(t *testing.T) {
	down := wire.AgentStatus{}
	for name, c := range map[string]struct {
		from, until time.Duration    // when the agent answers with "other"
		other       wire.AgentStatus // without a process ID, it does not answer
		ran         time.Duration
		code        string
		takes       time.Duration
	}{
		"steady": {takes: time.Minute},
		"restarted": {
			from:  8 * time.Second,
			until: time.Hour,
			other: wire.AgentStatus{PID: 2, ArtifactHash: "new"},
			code:  codeVersionEnded,
			takes: 8 * time.Second,
		},
		"replaced":             {until: time.Hour, other: wire.AgentStatus{PID: 1, ArtifactHash: "old"}, code: codeVersionEnded},
		"slow":                 {from: 55 * time.Second, until: 65 * time.Second, other: down, takes: 65 * time.Second},
		"gone":                 {from: 59 * time.Second, until: time.Hour, other: down, code: "no_answer", takes: 73 * time.Second},
		"has run for 40 s":     {ran: 40 * time.Second, takes: 20 * time.Second},
		"has run for one hour": {ran: time.Hour},
	} {
		synctest.Test(t, func(t *testing.T) {
			began := time.Now()
			status := func(context.Context) (wire.AgentStatus, error) {
				switch since := time.Since(began); {
				case since < c.from || since >= c.until:
					return wire.AgentStatus{PID: 1, ArtifactHash: "new", StartedAt: wire.TimeOrNil(began.Add(-c.ran))}, nil
				case c.other.PID == 0:
					return down, errors.New("connection refused")
				}
				return c.other, nil
			}

			code := ""
			if err := (uptimeWatch{status, "new", time.Now}).run(t.Context(), time.Minute); err != nil {
				code = fault.Of(err).Code
			}
			if code != c.code || time.Since(began) != c.takes {
				t.Errorf("%s: %q after %s, want %q after %s", name, code, time.Since(began), c.code, c.takes)
			}
		})
	}
}
