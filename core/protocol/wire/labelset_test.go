package wire

import (
	"fmt"
	"testing"
)

func TestSplitSelector(t *testing.T) {
	plain, sets, err := SplitLabelSets("a=1,env in (prod, test),b!=2, os notin(mac)")
	if got := fmt.Sprint(plain, sets, err); got != "a=1,b!=2[{env [prod test] false} {os [mac] true}] <nil>" {
		t.Fatalf("got %s", got)
	}

	if labels := map[string]string{"env": "test"}; !sets[0].Match(labels) || !sets[1].Match(labels) || sets[0].Match(nil) {
		t.Error("the conditions select the wrong machines")
	}

	for _, bad := range []string{"env in (a", "env in ()", "env is (a)", "env in (a)b", "env in (a),", ","} {
		if _, _, err := SplitLabelSets(bad); err == nil {
			t.Errorf("%q is accepted", bad)
		}
	}
}

func FuzzSplitSelector(f *testing.F) {
	f.Add("a=1,env in (prod, test),os notin (mac)")
	f.Fuzz(func(t *testing.T, selector string) {
		plain, sets, err := SplitLabelSets(selector)
		if err == nil && selector != "" && plain == "" && len(sets) == 0 {
			t.Errorf("%q selects every machine", selector)
		}
	})
}

func TestBareKeySelectsMachinesThatHaveLabel(t *testing.T) {
	plain, sets, err := SplitLabelSets("group.web,env=prod, !old")
	if err != nil || plain != "env=prod" || len(sets) != 2 {
		t.Fatalf(`SplitLabelSets("group.web,env=prod, !old"): got plain %q, sets %v, error %v; want plain "env=prod", 2 sets and no error`, plain, sets, err)
	}
	both := map[string]string{"group.web": "", "old": "yes"}
	if !sets[0].Match(both) || sets[0].Match(nil) || sets[1].Match(both) || !sets[1].Match(nil) {
		t.Errorf("got %+v", sets)
	}
}
