package credential

import (
	"strings"
	"testing"

	"fleet.example/fleet/core/protocol/wire"
)

func TestCredentialRequiresStrongSecretAndTLS(t *testing.T) { // R1
	for name, change := range map[string]func(*wire.Credential){
		"valid":        func(*wire.Credential) {},
		"no machine":   func(c *wire.Credential) { c.MachineID = "web" },
		"short secret": func(c *wire.Credential) { c.Secret = c.Secret[1:] },
		"line break":   func(c *wire.Credential) { c.Secret += "\nx" },
		"plain HTTP":   func(c *wire.Credential) { c.Plane.URL = "http://plane.example" },
		"user in URL":  func(c *wire.Credential) { c.Plane.URL = "https://a@plane.example" },
		"no roots":     func(c *wire.Credential) { c.Plane.RootsPEM = "" },
	} {
		c := &wire.Credential{Schema: wire.SchemaCredential, MachineID: wire.NewMachineID(), Generation: 1, Secret: strings.Repeat("a", 32)}
		c.Plane = wire.PlaneEndpoint{URL: "https://plane.example", RootsPEM: wire.SystemRoots}
		change(c)
		if err := checkDocument(c); (err == nil) != (name == "valid") {
			t.Errorf("%s: got %v", name, err)
		}
	}
}
