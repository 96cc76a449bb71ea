package team

import (
	"maps"
	"testing"

	"fleet.example/fleet/core/ssh/sshconfig"
	"fleet.example/fleet/core/workstation/localstate"
)

func TestSharedLinkCarriesTransport(t *testing.T) {
	local := localstate.Link{DataDir: "/data", RuntimeDir: "/run/data", Scope: "user", ServiceManager: "systemd"}
	transport := &sshconfig.Transport{Name: "socks5", Options: map[string]string{"proxy": "gate:1080"}}
	route := &sshconfig.Chain{Target: &sshconfig.Config{HostName: "box", Port: 22, User: "ops", Transport: transport}}
	shared, err := toSharedLink(local, route, "/home/dana")
	if err != nil || shared.Transport != "socks5" || !maps.Equal(shared.TransportOptions, transport.Options) {
		t.Errorf("got %+v, %v", shared, err)
	}
	transport.Options["password-file"] = "/home/dana/password"
	if _, err := toSharedLink(local, route, "/home/dana"); err == nil {
		t.Error("a link that names a personal file is shared")
	}
}
