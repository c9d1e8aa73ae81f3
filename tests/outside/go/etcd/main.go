// The server of etcd, as the peer of `python -m bench`. Its own command would be named "server".
package main

import (
	"os"

	"go.etcd.io/etcd/server/v3/etcdmain"
)

func main() {
	etcdmain.Main(os.Args)
}
