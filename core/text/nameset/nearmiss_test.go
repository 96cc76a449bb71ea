package nameset

import (
	"strings"
	"testing"
)

func TestNearMissesAreNarrow(t *testing.T) {
	for name, c := range map[string]struct {
		isNear    func(typed, actual string) bool
		near, far string // pairs of the form TYPED/ACTUAL
	}{
		"names": {MatchesIgnoringCaseAndPunct,
			"db-*/db1 DB*/db-1 db_?/db1 *.db/eu-db webprod*/web-prod-1 web-1-*/web1a db-1/db1 db01/db1 db-1*/db10 web-prod-*/webprod1 *-db-*/eu.db1 db1.*/db1 .*db1/db1",
			"db-*/web1 db-2/db1 db-1/db10 web-1-*/web-10-a *-1/web-11 db1-2/db12 db/db1 test*/tst1 old-*/oldenburg *-old/harold *-db-*/feedback ci-*/ci *-ci/ci ci_*/CI *-ci-*/eu-ci web-1-*/web-1"},
		"values": {IsSimilarLabelValue,
			"production/prod prod/production Prod/prod eu_west/eu-west stg/staging prd/production prod1/production-1 A/a euwest/eu-west eu-w/eu-west",
			"prod/preprod prod/prod2 r1/r10 1.2/12 6/6.1 a/alpha db/dashboard dev/demo test/staging /prod db-replica/db prod/prod-canary"},
		"misspelled values": {IsMisspelledLabelValue,
			"prodcution/production producton/production prdo/prod Stagging/staging us-esat-1b/us-east-1b rakc02/rack2",
			"rack02/rack01 rack02/rack20 us-east-1b/us-east-1a us-west-1/us-east-1 dev/del db/dc prdo-esat/prod-east prdo1/prod2 prdo/prod-eu prod/prod"},
		"keys": {IsSimilarLabelKey,
			"Env/env cost_center/cost-center maintenanse/maintenance maintenace/maintenance canray/canary group.webserver/group.webservers",
			"db/dc rack1/rack2 group.db/group.dc staging/storage main/maintenance a.canary/b.canary"},
	} {
		for pairs, want := range map[string]bool{c.near: true, c.far: false} {
			for pair := range strings.FieldsSeq(pairs) {
				if typed, actual, _ := strings.Cut(pair, "/"); c.isNear(typed, actual) != want {
					t.Errorf("%s: %q counts as a near miss of %q: %v, want %v", name, typed, actual, !want, want)
				}
			}
		}
	}
}
