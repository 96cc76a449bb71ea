package filecopy

import (
	"fmt"
	"os"
	"strings"
	"testing"
	"time"

	"fleet.example/fleet/core/protocol/wire"
)

func TestResumedCopySendsOnlyFilesThatDiffer(t *testing.T) {
	dir := t.TempDir()
	put := func(path, letter string, size int) {
		write(t, dir+path, strings.Repeat(letter, size), 0o600)
		if err := os.Chtimes(dir+path, time.Time{}, time.Unix(1, 0)); err != nil {
			t.Fatal(err)
		}
	}
	if err := os.Mkdir(dir+"/from", 0o700); err != nil {
		t.Fatal(err)
	}
	const count, small, large = 2 * maxQueries, 1000, 1 << 20
	for i := range count {
		put(fmt.Sprint("/from/", i), "a", small)
	}
	put("/from/same", "a", large)
	put("/from/damaged", "a", large)
	a := attempt{from: dir + "/from", to: dir + "/to", as: wire.TreeNamed}
	a.run(t)
	put("/from/0", "b", small)
	put("/to/damaged", "\x00", large)
	a.resume = true
	a.cut = large + count*100
	o := a.run(t)
	if o.sent != nil || o.received != nil || o.result.Files != count+2 || o.result.Kept != large+(count-1)*small {
		t.Errorf("%+v", o)
	}
	if d := difference(t, a.from, a.to); d != "" {
		t.Error(d)
	}
}

func FuzzResumedReceiver(f *testing.F) {
	for _, q := range []queryFrame{{}, {dir: 1, name: "a"}, {dir: 1, name: "../a"}, {dir: 9, name: "a"}} {
		asked := appendRaw(frames{}.dir(1, 0, ""), Query, q.payload(nil))
		f.Add([]byte(frames(appendRaw(asked, Same, q.payload([]byte{0}))).up(1).over()))
	}
	f.Fuzz(func(t *testing.T, sent []byte) {
		dir := t.TempDir()
		frames(sent).received(t, dir+"/to", "to", ReceiveOptions{Recursive: true, Resume: true})
		if entries, _ := os.ReadDir(dir); len(entries) > 1 {
			t.Errorf("the copy has left its destination: %v", entries)
		}
	})
}
