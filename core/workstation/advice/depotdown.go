package advice

import (
	"fleet.example/fleet/core/depot"
	"fleet.example/fleet/core/fault"
	"fleet.example/fleet/core/protocol/alertkind"
)

// depotOutage returns the first error that shows that this workstation cannot reach the depot, or nil.
func (f *Facts) depotOutage() error {
	var syncErr error
	if f.Team != nil {
		syncErr = f.Team.SyncErr
	}

	for _, err := range []error{syncErr, f.DepotUsageErr, f.ReleasesErr} {
		if depot.SeemsDown(err) {
			return err
		}
	}
	return nil
}

// depotOutageItems reports an outage that the plane has not noticed, such as that of a depot on another host.
func (f *Facts) depotOutageItems() []Item {
	err := f.depotOutage()
	if err == nil || f.Overview.Depot.IsDown() {
		return nil
	}

	it := f.depotErrorItem(alertkind.DepotDown, "", err, "overview")
	it.Problem = "the depot is down or unreachable: " + fault.Of(err).Msg
	return []Item{it}
}
