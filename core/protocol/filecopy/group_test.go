package filecopy

import (
	"errors"
	"fmt"
	"os"
	"testing"

	"fleet.example/fleet/contrib/test/flushtest"
	"fleet.example/fleet/core/protocol/wire"
)

// numberedMembers returns members named 0, 1 and so on.
func numberedMembers(n int) (members []wire.TreeMember) {
	for i := range n {
		members = append(members, wire.TreeMember{Name: wire.Bytes(fmt.Sprint(i))})
	}
	return members
}

func groupDestination(t *testing.T, dir string, members int) *Destination {
	t.Helper()
	dst, err := OpenGroupDestination(Local{}, dir, numberedMembers(members))
	if err != nil {
		t.Fatal(err)
	}
	return dst
}

func TestGroupAcceptsOnlyRequestedEntries(t *testing.T) {
	group := func() frames { return frames{}.dir(1, 0, "") }
	for _, c := range []struct {
		name      string
		sent      frames
		recursive bool
	}{
		{"small file", group().small(1, "other", "x"), true},
		{"large file", group().large(1, 1, "other", 1), true},
		{"link", group().link(1, "other", "x"), true},
		{"directory", group().dir(2, 1, "other"), true},
		{"query", appendRaw(group(), Query, queryFrame{dir: 1, name: "other"}.payload(nil)), true},
		{"directory without -r", group().dir(2, 1, "0"), false},
		{"link without -r", group().link(1, "0", "x"), false},
		{"second group", group().dir(2, 0, ""), true},
	} {
		t.Run(c.name, func(t *testing.T) {
			dir := t.TempDir()
			_, _, err := c.sent.receivedAt(t, groupDestination(t, dir, 1), ReceiveOptions{Recursive: c.recursive, Skip: true})
			if written, _ := os.ReadDir(dir); !errors.Is(err, ErrMalformed) || len(written) > 0 {
				t.Errorf("got %v and the entries %v, want ErrMalformed and none", err, written)
			}
		})
	}
}

func TestCheckMembers(t *testing.T) {
	for _, c := range []struct {
		name    string
		members []wire.TreeMember
		valid   bool
	}{
		{"none", nil, false},
		{"at the limit", numberedMembers(wire.MaxTreeMembers), true},
		{"above the limit", numberedMembers(wire.MaxTreeMembers + 1), false},
		{"duplicate", []wire.TreeMember{{Name: "a"}, {Name: "a"}}, false},
		{"path", []wire.TreeMember{{Name: "a/b"}}, false},
	} {
		if err := checkMembers(c.members); (err == nil) != c.valid {
			t.Errorf("%s: got %v, want valid=%t", c.name, err, c.valid)
		}
	}
}

func TestGroupOfFilesNeverFlushesFileSystem(t *testing.T) {
	flushtest.Run(t, func(disk *flushtest.Disk) {
		const files = maxSmallTree + 1
		dir := disk.Watch(t.TempDir())
		write(t, dir+"/backup", "other data", 0o600)

		sent := frames{}.dir(1, 0, "")
		var paths []string
		for i := range files {
			sent = sent.small(1, fmt.Sprint(i), "content")
			paths = append(paths, fmt.Sprint(dir, "/", i))
		}
		if _, _, err := sent.up(1).over().receivedAt(t, groupDestination(t, dir, files), ReceiveOptions{}); err != nil {
			t.Fatal(err)
		}

		disk.Require(paths...)
		if disk.Check(dir+"/backup") == nil {
			t.Error("the copy flushed another program's file")
		}
	})
}
