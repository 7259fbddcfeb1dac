# Lets Stead create the user namespace in which an ordinary user's pods run. It restricts nothing.
abi <abi/4.0>,

profile stead /usr/{,local/}bin/stead flags=(unconfined) {
  userns,
}
