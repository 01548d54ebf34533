package everlock

import (
	"errors"
	"fmt"
	"net"
	"net/http"
	"strings"
)

// withForwardProxy adds the forward proxy of the environment to a failure, if the request went there. It leaves out
// the user and the password.
func (c *Client) withForwardProxy(target string, failure error) error {
	request, err := http.NewRequest(http.MethodPost, target, nil)
	if err != nil {
		return failure
	}
	var dialing *net.OpError
	isDown := errors.As(failure, &dialing) && dialing.Op == "proxyconnect"
	// Another kind of transport shows its forward proxy only by that error.
	transport, isKnown := c.http.Transport.(*http.Transport)
	if !isDown && !isKnown {
		return failure
	}
	forward, _ := http.ProxyFromEnvironment(request)
	if forward == nil {
		return failure
	}
	if isKnown {
		if transport.Proxy == nil {
			return failure
		}
		// NO_PROXY would not help against a forward proxy that the application has chosen.
		if used, _ := transport.Proxy(request); used == nil || used.Host != forward.Host {
			return failure
		}
	}
	name := "the forward proxy " + forward.Host
	// After a password with an unencoded /, ? or #, the host would be a part of the login.
	if strings.Contains(forward.Path+forward.RawQuery+forward.Fragment, "@") {
		name = "the forward proxy"
	}
	name += " in " + strings.ToUpper(request.URL.Scheme) + "_PROXY or " + request.URL.Scheme + "_proxy"
	remedy := "to connect without it, add " + request.URL.Hostname() + " to NO_PROXY"
	if isDown {
		return fmt.Errorf("%s can't be reached: %w. It is set for %s: %s", name, dialing.Err, target, remedy)
	}
	return fmt.Errorf("%w. The request went to %s: %s", failure, name, remedy)
}
