package releasestate

import (
	"testing"

	"fleet.example/fleet/core/protocol/wire"
)

func TestMachineIsJudgedByVersionAndOrder(t *testing.T) {
	version := func(number int64) *wire.ReleaseMark {
		return &wire.ReleaseMark{Name: "till", Version: "v", Number: number}
	}
	has := func(number int64) wire.MachineRelease { return wire.MachineRelease{ReleaseMark: *version(number)} }
	sick := func(number int64) wire.MachineRelease {
		return wire.MachineRelease{ReleaseMark: *version(number), Unhealthy: true}
	}
	order := func(number int64, state, code string) []wire.OrderRecord {
		return []wire.OrderRecord{{Release: version(number), State: state, Code: code}}
	}
	failed := func(number int64, code string) []wire.OrderRecord {
		return []wire.OrderRecord{{Release: version(number), State: wire.OrderDone, Code: code, Exit: new(1), StartedAt: new(wire.Time)}}
	}
	stable := Release{Latest: *version(2), LastGood: version(2)}
	trying := Release{Latest: *version(3), LastGood: version(2), LatestOnTrial: true}

	bad := Release{Latest: *version(3), LastGood: version(2)}
	for name, c := range map[string]struct {
		release Release
		has     wire.MachineRelease
		orders  []wire.OrderRecord
		want    MachineStatus
	}{
		"good version":              {stable, has(2), nil, MachineStatus{State: Current}},
		"failing check":             {stable, sick(2), nil, MachineStatus{State: Unhealthy}},
		"old version fails a check": {stable, sick(1), nil, MachineStatus{State: Behind, NeedsLastGood: true}},
		"order on its way":          {stable, has(1), order(2, wire.OrderWaiting, ""), MachineStatus{State: Behind}},
		"order has expired":         {stable, has(1), order(2, wire.OrderRefused, wire.OrderExpiredCode), MachineStatus{State: Behind, NeedsLastGood: true}},
		"order has failed":          {stable, has(1), failed(2, wire.OrderUndone), MachineStatus{State: Failed, NeedsLastGood: true}},
		"canary":                    {trying, has(3), nil, MachineStatus{State: Current}},
		"waits for the canary":      {trying, has(2), order(3, wire.OrderWaiting, ""), MachineStatus{State: Behind}},
		"has missed the trial":      {trying, has(2), order(3, wire.OrderExpired, ""), MachineStatus{State: Current, NeedsNewTrialOrder: true}},
		"bad version":               {bad, has(3), nil, MachineStatus{State: Failed}},
		"bad version was undone":    {bad, has(2), failed(3, wire.OrderUndone), MachineStatus{State: Current}},
		"bad version was left":      {bad, has(2), failed(3, ""), MachineStatus{State: Failed}},
		"only version is bad":       {Release{Latest: *version(1)}, has(1), nil, MachineStatus{State: Failed}},
	} {
		got := c.release.MachineStatus(c.has, c.orders)
		got.OpenOrFailedOrder = nil
		if got != c.want {
			t.Errorf("%s: want %+v, got %+v", name, c.want, got)
		}
	}
}
