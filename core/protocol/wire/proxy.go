package wire

// SchemaProxy is the schema of ProxySetting.
const SchemaProxy = "fleet.proxy/v1"

// ProxySetting is the stored proxy setting of a machine. The plane never gets this document (R18).
type ProxySetting struct {
	Schema       string `json:"schema"`
	IsStored     bool   `json:"stored"`   // if false, the service's HTTPS_PROXY and NO_PROXY apply instead
	URL          string `json:"url"`      // the proxy's URL without user and password; empty for a direct connection
	NoProxy      string `json:"no_proxy"` // the hosts that the machine reaches directly
	UsedForPlane bool   `json:"used"`     // requests for the plane's URL go through the proxy
	// NextURL is the URL from proxy set --next, with "off" for a direct connection.
	NextURL string `json:"next,omitempty"`
	// Changed is set by proxy set, and is false if the machine already had this setting. It is absent for older agents.
	Changed *bool `json:"changed,omitempty"`
}

// Describe returns a one-line description of the setting.
func (p ProxySetting) Describe() string {
	if p.NextURL != "" {
		return p.describeCurrent() + "; next setting: " + p.NextURL
	}
	return p.describeCurrent()
}

func (p ProxySetting) describeCurrent() string {
	switch {
	case !p.IsStored:
		return "no proxy is stored"
	case p.URL == "":
		return "connects to the plane directly"
	case !p.UsedForPlane:
		return "connects to the plane directly, because NO_PROXY exempts the plane from the proxy " + p.URL
	}
	return "connects to the plane through the proxy " + p.URL
}
