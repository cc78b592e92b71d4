if [ -d /run/systemd/system ]; then
    systemctl daemon-reload || :
    # After an upgrade, restart running units.
    if [ "$1" -ge 1 ]; then
        systemctl try-restart tribune.service 'tribune@*.service' || :
    fi
fi
exit 0
