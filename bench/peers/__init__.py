"""How Stele compares with etcd and immudb."""
