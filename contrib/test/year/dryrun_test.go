//go:build integration

package year

import (
	"cmp"
	"regexp"
	"slices"
	"strings"
	"time"

	"fleet.example/fleet/core/protocol/wire"
	"fleet.example/fleet/core/text/nameset"
)

var (
	// plannedCommand matches the commands that have a plan.
	plannedCommand = regexp.MustCompile(`^fleet (run .*--release |release (promote|back|sync)\b|label )`)
	// plannedOrder matches a line of a plan whose machines get an order at once.
	plannedOrder = regexp.MustCompile(`(?m)^(?:\S+ ->|check) (\S+) +([^\s:]+)(?: \(\d+\))?(?:: (?:in the window|with the per-machine file) .*)?$`)
)

// executeAfterDryRun is like execute. The command's dry run must first name exactly the orders that the command submits.
func (w *world) executeAfterDryRun(p *person, line string) result {
	dry := w.execute(p, line+" --dry-run", 0)
	var planned []string
	for _, found := range plannedOrder.FindAllStringSubmatch(dry.screen, -1) {
		names, err := nameset.Expand(found[2])
		w.check(err)
		for _, name := range names {
			planned = append(planned, name+"="+found[1])
		}
	}

	w.wait(time.Millisecond) // an order of the dry run must not count for the command
	began := time.Now()
	r := w.execute(p, line, 0)
	if firstHints["login"].MatchString(r.screen) && len(planned) == 0 {
		return r
	}

	ordered := w.releaseOrdersSince(p, began)
	if strings.Contains(line, " --only") { // the other machines leave only once the version is good
		ordered = where(ordered, func(order string) bool { return !strings.HasSuffix(order, "=none") })
	}

	slices.Sort(planned)
	slices.Sort(ordered)
	if !slices.Equal(planned, ordered) || (!dry.worked() && r.worked()) {
		w.failf("the dry run has named %v with the exit code %d:\n%s\nbut the command has ordered %v:\n%s", planned, dry.exit, dry.screen, ordered, r.screen)
	}

	w.counts["dry runs"]++
	return r
}

// releaseOrdersSince returns MACHINE=VERSION for each order of a release that the plane has got since a time.
func (w *world) releaseOrdersSince(p *person, since time.Time) (orders []string) {
	for _, o := range query[wire.Orders](w, p, "fleet order ls").Orders {
		if o.Release != nil && !o.SubmittedAt.Before(since.Truncate(time.Millisecond)) {
			orders = append(orders, o.MachineName+"="+cmp.Or(o.Release.Version, "none"))
		}
	}
	return orders
}
