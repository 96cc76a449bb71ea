package logind

import (
	"context"
	"testing"

	"fleet.example/fleet/plugins/sdk"
)

func TestEscape(t *testing.T) {
	if got, want := EscapeAccount(`CORP\o'né`), `CORP\\o\'n\303\251`; got != want {
		t.Errorf("got %s, want %s", got, want)
	}
}

// homeHost responds as a machine whose home has this file system, these attributes and this user record.
type homeHost struct {
	sdk.Host
	fileSystems, attributes, identity string
}

func (homeHost) Facts(context.Context) (sdk.Facts, error) { return sdk.Facts{Home: "/home/Erin"}, nil }

func (h homeHost) Run(_ context.Context, c sdk.Command) (sdk.Result, error) {
	if c.Argv[0] == "findmnt" {
		return sdk.Result{Stdout: []byte(h.fileSystems)}, nil
	}
	return sdk.Result{Stdout: []byte(h.attributes)}, nil
}

func (h homeHost) ReadFile(context.Context, string, int) ([]byte, bool, error) {
	return []byte(h.identity), false, nil
}

func TestOnlyEncryptedHomeNeedsLogin(t *testing.T) {
	for h, want := range map[homeHost]bool{
		{fileSystems: "ecryptfs\n"}:                                                                             true,
		{fileSystems: "ext4\nfuse.gocryptfs\n"}:                                                                 true,
		{fileSystems: "ext4\n", attributes: "----------E---e------- /home/Erin/.\n"}:                            true,
		{fileSystems: "btrfs\n", identity: `{"userName":"erin"}`}:                                               true,
		{fileSystems: "ext4\n", attributes: "--------------e------- /home/Erin/.\n", identity: "a private key"}: false,
		{fileSystems: "autofs\nnfs4\n"}:                                                                         false,
		{fileSystems: "fuse.unknown\n"}:                                                                         false,
		{}:                                                                                                      false,
	} {
		if got := HomeNeedsLogin(t.Context(), h); got != want {
			t.Errorf("%+v: got %t, want %t", h, got, want)
		}
	}
}
