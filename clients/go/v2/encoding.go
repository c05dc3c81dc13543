package qiang

import (
	"bytes"
	"encoding/json"
	"fmt"
	"net/url"
)

// requestBytesMax limits one request and a whole batch. It is well below the node's 1 MiB.
const requestBytesMax = 256 << 10

// encode rejects a request that cannot be encoded, before it joins a batch.
func encode(value any) ([]byte, error) {
	body, err := json.Marshal(value)
	switch {
	case err != nil:
		return nil, invalidRequest(err.Error())
	case len(body) > requestBytesMax:
		return nil, invalidRequest("the request is larger than 256 KiB")
	case bytes.Contains(body, []byte(`\ufffd`)) && bytes.Contains(bytes.ReplaceAll(body, []byte(`\\`), nil), []byte(`\ufffd`)):
		// Marshal writes this escape only for invalid UTF-8, which would make different ids equal.
		return nil, invalidRequest("a string is not valid UTF-8")
	}
	return body, nil
}

// resourcePath rejects "", "." and "..", with which the request could reach another route.
func resourcePath(collection, id, action string) (string, error) {
	if id == "" || id == "." || id == ".." {
		return "", invalidRequest(fmt.Sprintf("%q is not a valid id", id))
	}
	return "/v1/" + collection + "/" + url.PathEscape(id) + action, nil
}

// query takes pairs of name and value, and leaves out empty values.
func query(pairs ...string) url.Values {
	values := url.Values{}
	for i := 0; i < len(pairs); i += 2 {
		if pairs[i+1] != "" {
			values.Set(pairs[i], pairs[i+1])
		}
	}
	return values
}
