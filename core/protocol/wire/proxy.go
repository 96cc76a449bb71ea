package wire

// SchemaProxy is the schema of Proxy.
const SchemaProxy = "fleet.proxy/v1"

// Proxy is the stored proxy setting of a machine. The plane never gets this document (R18).
type Proxy struct {
	Schema  string `json:"schema"`
	Stored  bool   `json:"stored"`   // if false, the service's HTTPS_PROXY and NO_PROXY apply instead
	URL     string `json:"url"`      // the proxy's URL without user and password; empty for a direct connection
	NoProxy string `json:"no_proxy"` // the hosts that the machine reaches directly
	Used    bool   `json:"used"`     // requests for the plane's URL go through the proxy
	// Next is like URL for the setting of proxy set --next, with "off" for a direct connection.
	Next string `json:"next,omitempty"`
}

// Describe returns a one-line description of the setting.
func (p Proxy) Describe() string {
	if p.Next != "" {
		return p.describeCurrent() + "; next setting: " + p.Next
	}
	return p.describeCurrent()
}

func (p Proxy) describeCurrent() string {
	switch {
	case !p.Stored:
		return "no proxy is stored"
	case p.URL == "":
		return "connects to the plane directly"
	case !p.Used:
		return "connects to the plane directly, because NO_PROXY exempts the plane from the proxy " + p.URL
	}
	return "connects to the plane through the proxy " + p.URL
}
