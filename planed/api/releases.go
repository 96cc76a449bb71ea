package api

import (
	"slices"

	"fleet.example/fleet/core/protocol/wire"
	"fleet.example/fleet/planed/machine"
	"fleet.example/fleet/planed/order"
)

// getReleaseReport handles GET /v1/releases. It reads the orders before the machines, so an order that succeeds in between shows
// as its version.
func (a *API) getReleaseReport(c *call) error {
	now, opened := a.Now(), a.Store.Epoch().StoreOpenedAt
	found, err := a.Store.Releases(c.ctx(), c.requester(), now)
	if err != nil {
		return err
	}

	report := wire.ReleaseReport{Latest: order.LatestKnownVersions(found.Releases, found.LatestOrders, now), Machines: []wire.ReleaseMachine{}}
	report.GoodPromotions = order.Promotions(found.Releases)
	report.VersionsLeftFailing = found.LeftFailing

	orders := map[string][]*order.Order{}
	for _, o := range found.LatestOrders {
		orders[o.Machine] = append(orders[o.Machine], o)
	}

	err = a.Store.EachMachine(c.ctx(), func(r *machine.Row) error {
		m := a.machineView(r)
		entry := wire.ReleaseMachine{ID: m.ID, Name: m.Name, Presence: m.Presence, HasReleases: m.Releases, AdmittedAt: wire.Time{Time: r.AdmittedAt}}
		if m.Admission != nil {
			entry.Admission = &wire.ReleaseAdmission{ExpiresAt: m.Admission.ExpiresAt, Expired: m.Admission.Expired}
		}
		entry.FormerReleases = r.Reported.FormerReleases
		entry.FormerMachineID = r.Reported.FormerID
		entry.Orders = order.ViewMissingVersionOrders(orders[m.ID], &m, now, opened)
		entry.RepeatInstallOrders = order.ViewReinstallOrders(orders[m.ID], &m, now, opened)
		entry.SupportsRings = slices.Contains(r.Reported.FeatureAnswers, wire.FeatureRings)
		report.Machines = append(report.Machines, entry)
		return nil
	})

	return c.respondOrFail(report, err)
}
