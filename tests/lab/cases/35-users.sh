#!/bin/bash
# a user added on one host logs in on the others; removed while one host was down, it cannot log in there afterwards
# After 30-cluster: three hosts are a cluster.
for h in h1 h2 h3; do
    on $h 'a=$(hostname -i | tr " " "\n" | grep ^10)
        echo "listeners = ( { name = \"users\"; kind = \"tcp\"; address = \"$a:1884\"; auth = [\"password\"]; } );" >/etc/bilrost/conf.d/61-users.conf
        chgrp bilrost /etc/bilrost/conf.d/61-users.conf; chmod 640 /etc/bilrost/conf.d/61-users.conf; systemctl reload bilrostd'
done
login() { # HOST: from another host, as ann
    net mosquitto_pub -h "$(address_of "$1")" -p 1884 -u ann -P secret -i "login-$1" -t users/ann -m x -q 1
}
check "the user does not exist yet" not login h2
check "h1: bilrostctl user add" on h1 'printf "secret\n" | bilrostctl user add ann'
for h in h1 h2 h3; do check "$h lets the user in" soon 20 login $h; done

check "h3: power failure" "$HOSTS" kill h3
check "h1: bilrostctl user remove" on h1 'bilrostctl user remove ann'
for h in h1 h2; do check "$h refuses the user" not login $h; done
check "h3 boots again" "$HOSTS" start h3
let_in=0 refused=0
for ((end = SECONDS + 90; SECONDS < end && refused < 5; )); do
    said=$(login h3 2>&1) && let_in=$((let_in + 1))
    [[ $said != *"not authorised"* && $said != *"bad user name"* ]] || refused=$((refused + 1))
done
check "h3 refuses the user from its first answer on" test "$let_in,$refused" = 0,5
check "h3 is ready" soon 60 is_serving h3
for h in h1 h2 h3; do on $h 'rm /etc/bilrost/conf.d/61-users.conf; systemctl reload bilrostd'; done
