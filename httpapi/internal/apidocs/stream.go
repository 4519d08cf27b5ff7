package apidocs

import (
	"net/http"

	"fencepost/httpapi/wire"
)

func streamCalls() []Call {
	return []Call{
		{
			Method:  http.MethodGet,
			Path:    wire.StreamPath,
			ID:      "stream",
			Tag:     "Stream",
			Upgrade: wire.StreamProtocol,
			Summary: "Open a stream of operations",
			Description: "With Connection: Upgrade and Upgrade: fencepost/1, the leader answers 101. Then the client sends StreamRequest documents, and gets StreamAnswer documents in any order, one in each line. " +
				"Every operation is also a plain request.",
		},
	}
}
